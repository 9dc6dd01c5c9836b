def pytest_addoption(parser):
    parser.getgroup("roster").addoption(
        "--at", metavar="HOST:PORT", help="the node that frameworks/running_node.py checks"
    )
    parser.getgroup("roster").addoption(
        "--rounds", type=int, default=3, help="how often frameworks/measure.py repeats each fault"
    )
