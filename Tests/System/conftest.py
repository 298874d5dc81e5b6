"""The fixtures that give every system test its cluster. README.md explains how to use them."""

import contextlib
import pathlib
import sys
import threading

import pytest

pytest.register_assert_rewrite("browsing", "channels", "discord_desk", "running", "summaries")

import shared_kafka  # noqa: E402
from running import Cluster  # noqa: E402

FOLDER = pathlib.Path(__file__).parent
HAS_FAILED = pytest.StashKey[bool]()
CLUSTERS = pytest.StashKey[list]()


class Clusters:
    """The clusters of the running test, and the shared cluster that an earlier test has left running.

    At most one shared cluster is kept, because an idle cluster still uses CPU time.
    """

    def __init__(self):
        self.in_use = []
        self._shared = None
        self._shared_options = None

    def create(self, **options):
        """Returns a cluster that only this test uses, and that has not been started. See `Cluster` for the options."""
        if self._shared not in self.in_use:
            self.close_shared()
        self.in_use.append(Cluster(**options))
        return self.in_use[-1]

    def start(self, **options):
        """Returns a running cluster that only this test uses."""
        return self.create(**options).start()

    def share(self, **options):
        """Returns a running cluster, which is that of the previous test if its options are equal."""
        if self._shared and self._shared_options == options:
            self.in_use.append(self._shared)
        else:
            self._shared = self.start(**options)
            self._shared_options = options
        return self._shared

    def close_shared(self):
        if cluster := self._shared:
            self._shared = None
            cluster.close()

    def kill_all(self):
        for cluster in list(self.in_use):
            cluster.kill_all()

    def end_test(self, has_failed):
        """Closes the test's clusters. A failed test leaves its files behind, and does not pass its cluster on."""
        if has_failed and self._shared in self.in_use:
            self._shared = None
        with contextlib.ExitStack() as stack:
            for cluster in self.in_use:
                if cluster is self._shared:
                    stack.callback(cluster.kill_launched)
                else:
                    stack.callback(cluster.close, keeps_files=has_failed)
            self.in_use = []


@pytest.fixture(scope="session")
def session_clusters():
    clusters = Clusters()
    yield clusters
    clusters.close_shared()


@pytest.fixture
def clusters(request, session_clusters):
    """The source of all clusters. Use it directly for several clusters, or for one that `up` does not start."""
    request.node.stash[CLUSTERS] = session_clusters.in_use
    # pytest-timeout interrupts only the main thread, which may then wait for threads that still call a cluster.
    watchdog = threading.Timer(timeout_of(request.node) + 5, session_clusters.kill_all)
    watchdog.daemon = True
    if timeout_of(request.node):
        watchdog.start()
    yield session_clusters
    watchdog.cancel()
    session_clusters.end_test(request.node.stash.get(HAS_FAILED, False))


@pytest.fixture
def cluster_options():
    """Options for `cluster`. Override this fixture if they depend on other fixtures, such as a server's address."""
    return {}


@pytest.fixture
def cluster(request, clusters, cluster_options):
    """A running cluster with the options from `cluster_options` and from the `cluster` markers."""
    options = merge_options(cluster_options, marked_options(request.node))
    return clusters.share(**options) if options.pop("shared", True) else clusters.start(**options)


@pytest.fixture
def cleanup():
    """A `contextlib.ExitStack` that is closed after the test."""
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture(scope="session")
def receiver():
    """A server that records webhooks. All tests use the same address, so that they can share a cluster."""
    # The smoke tests do not have the packages that this module imports.
    from channels import Receiver

    with Receiver() as receiver:
        yield receiver


def merge_options(*layers):
    """Combines cluster options. A later layer replaces a value, but adds to a dictionary such as `settings`."""
    merged = {}
    for layer in layers:
        for name, value in layer.items():
            merged[name] = merged.get(name, {}) | value if isinstance(value, dict) else value
    return merged


def marked_options(item):
    """Returns the options from the `cluster` markers of a test's module, its class and the test itself."""
    markers = [marker for node in item.listchain() for marker in node.own_markers if marker.name == "cluster"]
    return merge_options(*(marker.kwargs for marker in markers))


def timeout_of(item):
    """Returns the test's timeout in seconds, or 0 if it has none."""
    if marker := item.get_closest_marker("timeout"):
        return marker.args[0]
    given = item.config.getoption("timeout")
    return float(item.config.getini("timeout")) if given is None else given


def pytest_ignore_collect(collection_path, config):
    # The smoke tests must run without the packages that the other folders import.
    if config.getoption("markexpr") == "smoke" and collection_path.parent == FOLDER and collection_path.is_dir():
        if collection_path.name != "cluster":
            return True
    # This result leaves the decision to pytest.
    return None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    """Skips the tests that cannot run here, starts with the slow groups, and keeps the users of a cluster together."""
    groups = {}
    for item in items:
        groups.setdefault(item.parent, []).append(item)
        if (marker := item.get_closest_marker("local_broker")) and shared_kafka.SERVERS:
            reason = f"This test needs the local broker, but KAFKA_UNDER_TEST is set. It {marker.args[0]}."
            item.add_marker(pytest.mark.skip(reason=reason))
        if (marker := item.get_closest_marker("linux")) and sys.platform != "linux":
            item.add_marker(pytest.mark.skip(reason=f"This test needs Linux. It {marker.args[0]}."))

    def is_quick(group):
        return not any(item.get_closest_marker("slow") for item in group)

    def has_own_cluster(item):
        return not marked_options(item).get("shared", True)

    items[:] = [item for group in sorted(groups.values(), key=is_quick) for item in sorted(group, key=has_own_cluster)]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    """Names the folders of a failed test's clusters, and shows the end of each log."""
    report = yield
    if report.failed and call.when != "teardown":
        item.stash[HAS_FAILED] = True
        for cluster in item.stash.get(CLUSTERS, []):
            lines = [f"The logs and the data are kept in {cluster.cwd}."]
            for path in sorted([*cluster.cwd.glob("logs/*.log"), *cluster.folder.glob("logs/*.log")]):
                lines += ["", f"{path}:", *(line[:300] for line in path.read_text(errors="replace").splitlines()[-10:])]
            report.sections.append(("Cluster logs", "\n".join(lines)))
    return report
