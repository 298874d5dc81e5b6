"""The base class for tests whose helper methods need the cluster."""

import pytest


class ClusterCase:
    """Makes the fixtures `cluster` and `cleanup` available as attributes."""

    @pytest.fixture(autouse=True)
    def attach_cluster(self, cluster, cleanup):
        self.cluster = cluster
        self.cleanup = cleanup
