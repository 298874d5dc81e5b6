"""Applies deploy/kubernetes to a private Kubernetes API server. There are no controllers or nodes, so no pod runs."""

import json
import os
import pathlib
import secrets
import shutil
import socket
import subprocess
import tempfile
import unittest

from support import DEPLOY, eventually, output, succeeds

WORKLOADS = {"silo": "statefulset/silo", "agent": "statefulset/agent", "gateway": "deployment/gateway"}
PROGRAMS = {"KUBE_APISERVER": "kube-apiserver", "ETCD": "etcd", "KUBECTL": "kubectl"}


def find_programs():
    """Returns the paths of the programs. A variable that names a missing program is an error, and not a skip."""
    found = {}
    for variable, name in PROGRAMS.items():
        given = os.environ.get(variable)
        found[name] = shutil.which(given or name)
        if given and not found[name]:
            raise AssertionError(f"{variable} is set to {given}, which is not an executable file.")
    if missing := [f"{name} ({variable})" for variable, name in PROGRAMS.items() if not found[name]]:
        raise unittest.SkipTest(
            "The Kubernetes manifests were not validated. Put these programs on the PATH, or set the variables in "
            f"parentheses to their paths: {', '.join(missing)}."
        )
    return found


def free_ports(count):
    listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [listener.getsockname()[1] for listener in listeners]
    for listener in listeners:
        listener.close()
    return ports


def selects(selector, labels):
    return selector.get("matchLabels", {}).items() <= labels.items()


class KubernetesTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        programs = find_programs()
        cls.folder = pathlib.Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="orchestra-kubernetes-")))
        client, peer, port = free_ports(3)
        etcd, key, token = f"http://127.0.0.1:{client}", cls.folder / "accounts.key", secrets.token_hex(16)
        output("openssl", "genrsa", "-out", key, "2048")
        (cls.folder / "tokens.csv").write_text(f"{token},test,test,system:masters\n")
        # An explicit configuration keeps kubectl away from the clusters in the user's own configuration.
        server = {"server": f"https://127.0.0.1:{port}", "certificate-authority": "certificates/apiserver.crt"}
        configuration = {
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "orchestra"}}],
            "current-context": "test",
        }
        (cls.folder / "config").write_text(json.dumps(configuration))
        cls.command = [programs["kubectl"], f"--kubeconfig={cls.folder}/config", f"--cache-dir={cls.folder}/cache"]
        log = cls.enterClassContext(open(cls.folder / "servers.log", "w"))

        def start(name, *arguments):
            # etcd reads every variable that starts with ETCD_ as a setting, so the servers get no environment.
            process = subprocess.Popen([programs[name], *arguments], stdout=log, stderr=log, env={})
            cls.addClassCleanup(process.wait)
            cls.addClassCleanup(process.kill)
            return process

        servers = [
            start(
                "etcd",
                f"--data-dir={cls.folder}/etcd",
                f"--listen-client-urls={etcd}",
                f"--advertise-client-urls={etcd}",
                f"--listen-peer-urls=http://127.0.0.1:{peer}",
            ),
            start(
                "kube-apiserver",
                f"--etcd-servers={etcd}",
                "--bind-address=127.0.0.1",
                "--advertise-address=127.0.0.1",
                "--endpoint-reconciler-type=none",
                f"--secure-port={port}",
                f"--cert-dir={cls.folder}/certificates",
                f"--token-auth-file={cls.folder}/tokens.csv",
                "--authorization-mode=RBAC",
                "--service-cluster-ip-range=10.96.0.0/24",
                "--service-account-issuer=https://kubernetes.default.svc",
                f"--service-account-key-file={key}",
                f"--service-account-signing-key-file={key}",
                # This plugin rejects pods until a controller has created the namespace's service account.
                "--disable-admission-plugins=ServiceAccount",
            ),
        ]

        def is_ready():
            if any(server.poll() is not None for server in servers):
                raise AssertionError(f"A server exited:\n{(cls.folder / 'servers.log').read_text()[-4000:]}")
            return succeeds(*cls.command, "get", "--raw=/readyz")

        eventually("the API server is ready", is_ready)

    def setUp(self):
        self.base = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(dir=self.folder)))
        ignored = shutil.ignore_patterns("secret.env", "model.env")
        shutil.copytree(DEPLOY / "kubernetes", self.base, ignore=ignored, dirs_exist_ok=True)
        (self.base / "secret.env").write_text("ORCHESTRA_CLUSTER_SECRET=the secret of a test cluster\n")
        (self.base / "model.env").touch()
        self.addCleanup(self.kubectl, "delete", "--ignore-not-found", *WORKLOADS.values())
        self.apply()

    def kubectl(self, *arguments, **options):
        return output(*self.command, *arguments, **options)

    def apply(self):
        self.kubectl("apply", "--server-side", "--validate=strict", "--warnings-as-errors", "-k", self.base)

    def get(self, name):
        return json.loads(self.kubectl("get", name, "--output=json"))

    def templates(self):
        return {role: self.get(name)["spec"]["template"] for role, name in WORKLOADS.items()}

    def environment(self, template):
        """Returns the variables that a pod reads from ConfigMaps and Secrets. The values of Secrets stay encoded."""
        variables = {}
        for source in template["spec"]["containers"][0]["envFrom"]:
            ((kind, reference),) = source.items()
            variables |= self.get(f"{kind.removesuffix('Ref').lower()}/{reference['name']}").get("data", {})
        return variables

    def test_pods_are_admitted(self):
        # The namespace's security standard applies only to pods, and not to the workloads that create them.
        for role, name in WORKLOADS.items():
            spec = self.get(name)["spec"]
            pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": role}, "spec": spec["template"]["spec"]}
            for claim in spec.get("volumeClaimTemplates", []):
                volume = {"name": claim["metadata"]["name"], "persistentVolumeClaim": {"claimName": role}}
                pod["spec"].setdefault("volumes", []).append(volume)
            with self.subTest(role):
                self.kubectl("create", "--dry-run=server", "--warnings-as-errors", "-f", "-", input=json.dumps(pod))

    def test_apply_keeps_a_scaled_replica_count(self):
        templates = self.templates()
        self.kubectl("scale", "--replicas=7", *WORKLOADS.values())
        self.apply()
        self.kubectl("apply", "-k", self.base)
        self.assertEqual([self.get(name)["spec"]["replicas"] for name in WORKLOADS.values()], [7, 7, 7])
        self.assertEqual(self.templates(), templates, "Applying unchanged manifests must not restart pods.")

    def test_a_changed_secret_or_setting_changes_the_templates_that_use_it(self):
        for file, variable, roles in [
            ("secret.env", "ORCHESTRA_BLOBS_S3_SECRET_KEY", set(WORKLOADS)),
            ("model.env", "OPENAI_API_KEY", {"agent"}),
            ("orchestra.env", "ORCHESTRA_LOG_LEVEL", set(WORKLOADS)),
        ]:
            with self.subTest(file):
                before = self.templates()
                with open(self.base / file, "a") as settings:
                    settings.write(f"{variable}=debug\n")
                self.apply()
                after = self.templates()
                self.assertEqual({role for role in after if after[role] != before[role]}, roles)
                self.assertEqual({role for role in after if variable in self.environment(after[role])}, roles)

    def test_a_silo_has_a_volume_of_twice_its_disk_limit(self):
        spec = self.get(WORKLOADS["silo"])["spec"]
        (claim,) = spec["volumeClaimTemplates"]
        mount = {"name": claim["metadata"]["name"], "mountPath": "/var/lib/orchestra"}
        self.assertIn(mount, spec["template"]["spec"]["containers"][0]["volumeMounts"])
        size = int(claim["spec"]["resources"]["requests"]["storage"].removesuffix("Gi")) << 30
        self.assertGreaterEqual(size, 2 * int(self.environment(spec["template"])["ORCHESTRA_SILO_DISK_LIMIT_BYTES"]))

    def test_network_policies_open_only_the_http_port_to_other_pods(self):
        policies = [policy["spec"] for policy in self.get("networkpolicies")["items"]]
        templates = self.templates()
        for role, template in templates.items():
            applied = [policy for policy in policies if selects(policy["podSelector"], template["metadata"]["labels"])]
            self.assertTrue(applied, f"No network policy selects the {role} pods.")
            rules = [rule for policy in applied for rule in policy["ingress"]]

            def open_ports(labels, rules=rules):
                """Returns the ports that a pod in the same namespace can connect to."""
                return {
                    port["port"]
                    for rule in rules
                    for peer in rule.get("from", [{"podSelector": {}}])
                    if "podSelector" in peer and selects(peer["podSelector"], labels)
                    for port in rule["ports"]
                }

            self.assertEqual(open_ports({}), {8080} if role == "gateway" else set())
            declared = {port["containerPort"] for port in template["spec"]["containers"][0]["ports"]}
            for other in templates.values():
                self.assertLessEqual(declared, open_ports(other["metadata"]["labels"]))
