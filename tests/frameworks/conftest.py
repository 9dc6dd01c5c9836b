def pytest_addoption(parser):
    parser.getgroup("roster").addoption(
        "--at", metavar="HOST:PORT", help="the node that frameworks/running_node.py checks"
    )
