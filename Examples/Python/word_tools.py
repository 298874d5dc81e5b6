"""An MCP server whose tool a workflow can call as an activity. It needs the package `mcp` from PyPI.

Start the cluster with: --set agent.mcp.python="python3 Examples/Python/word_tools.py"
"""

from typing import TypedDict

from mcp.server.mcpserver import MCPServer

server = MCPServer("words")


class WordCount(TypedDict):
    words: int
    longest: str


@server.tool()
def count_words(text: str) -> WordCount:
    """Counts the words of a text and finds the longest one."""
    words = text.split()
    if not words:
        raise ValueError("The text has no words.")
    return {"words": len(words), "longest": max(words, key=len)}


if __name__ == "__main__":
    server.run()
