def pytest_collection_modifyitems(items):
    """Drops a combination that does not exist. A skip would look like a missing tool."""
    items[:] = [item for item in items if item.name != "test_proxy_restart[direct]"]
