"""LangChain's agent calls a tool and answers with its result, through chats and through the Responses API."""

from typing import Literal

import pydantic
from langchain.agents import create_agent
from langchain_openai import ChatOpenAI

asked = []


def weather(city: str) -> str:
    """Tells the weather in a city."""
    asked.append(city)
    return "rainy"


class Trip(pydantic.BaseModel):
    city: Literal["Rome", "Oslo"]


question = {"messages": [{"role": "user", "content": "Weather in Rome?"}]}
for responses in (False, True):
    model = ChatOpenAI(model="gpt-4o-mini", temperature=0, max_tokens=100, use_responses_api=responses, max_retries=0)
    agent = create_agent(model, tools=[weather])
    assert agent.invoke(question)["messages"][-1].text == "It is rainy."
    streamed = "".join(piece.text for piece, about in agent.stream(question, stream_mode="messages") if about["langgraph_node"] == "model")
    assert streamed == "It is rainy.", streamed
    for method in ("json_schema", "function_calling"):
        assert isinstance(model.with_structured_output(Trip, method=method).invoke("Where to?"), Trip)
assert asked == ["Rome"] * 4, asked
print("langchain: the agent called its tool and answered")
