"""The step of the Incident example that runs in Python. It needs the package `mcp` from PyPI."""

from statistics import median

from mcp.server.mcpserver import MCPServer

server = MCPServer("incidents")


@server.tool()
def find_trend(values: list[float]) -> str:
    """Compares the later half of some response times with the earlier half."""
    if len(values) < 2:
        return "There are too few response times to show a trend."
    middle = len(values) // 2
    return f"The median response time went from {median(values[:middle]):.0f} ms to {median(values[middle:]):.0f} ms."


if __name__ == "__main__":
    server.run()
