"""The tests in this folder may import only the packages in Tests/requirements.txt."""

import pytest


@pytest.fixture
def cluster_options():
    # These tests count the records in all topics, so each needs a new cluster.
    return {"shared": False}
