"""The frameworks scenario with LangGraph.

Serves an agent with one tool over HTTP, and stores its checkpoints in SQLite.

    langgraph_desk.py PORT DATABASE

Each request starts a new thread (LangGraph's term for a conversation). Like Orchestra, the graph stores each step
before it starts the next one. The OPENAI_* environment variables select the model. The scenario runs this
script.
"""

import os
import sys
import uuid

from aiohttp import web
from langchain_core.tools import tool
from langchain_openai import ChatOpenAI
from langgraph.checkpoint.sqlite.aio import AsyncSqliteSaver
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode, tools_condition

port, database = int(sys.argv[1]), sys.argv[2]
AGENT = web.AppKey("agent")


@tool("lookUpOrder")
async def look_up_order(order: str) -> str:
    """Returns the refunds that were paid for an order."""
    return "[]"


model = ChatOpenAI(model=os.environ["OPENAI_MODEL"], base_url=os.environ["OPENAI_BASE_URL"]).bind_tools([look_up_order])


async def call_model(state):
    return {"messages": [await model.ainvoke(state["messages"])]}


async def open_agent(application):
    graph = StateGraph(MessagesState)
    graph.add_node("model", call_model)
    graph.add_node("tools", ToolNode([look_up_order]))
    graph.add_edge(START, "model")
    graph.add_conditional_edges("model", tools_condition)
    graph.add_edge("tools", "model")
    async with AsyncSqliteSaver.from_conn_string(database) as checkpointer:
        application[AGENT] = graph.compile(checkpointer=checkpointer)
        yield


async def complete(request):
    query = await request.json()
    thread = {"configurable": {"thread_id": str(uuid.uuid4())}}
    result = await request.app[AGENT].ainvoke({"messages": query["messages"]}, thread, durability="sync")
    return web.json_response({"choices": [{"message": {"content": result["messages"][-1].content}}]})


server = web.Application()
server.cleanup_ctx.append(open_agent)
server.router.add_post("/v1/chat/completions", complete)
web.run_app(server, host="127.0.0.1", port=port, access_log=None, print=None)
