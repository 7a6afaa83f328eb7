"""A task that takes a conversation in OpenAI's own types, and returns the model's completion.

pip install openai
export OPENAI_API_KEY=...             # and OPENAI_BASE_URL for another server with that API
logmq serve &
logmq worker chat:mq &
python chat.py "Is it warm in Rome?"
"""

import os
import sys
from functools import cache
from typing import cast

import openai
from openai.types.chat import (
    ChatCompletion,
    ChatCompletionMessageParam,
    ChatCompletionMessageToolCallParam,
    ChatCompletionToolParam,
)

import logmq

MODEL = os.environ.get("CHAT_MODEL", "gpt-4o-mini")
TURNS_MAX = 5
WEATHER: ChatCompletionToolParam = {
    "type": "function",
    "function": {
        "name": "weather",
        "description": "Today's weather in a city.",
        "parameters": {"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"]},
    },
}

mq = logmq.Client(application="chat")


@cache
def language_model() -> openai.OpenAI:
    """Only workers need the key. The queue does the retrying."""
    return openai.OpenAI(max_retries=0, timeout=120)


@mq.task(name="complete", max_attempts=5)
def complete(messages: list[ChatCompletionMessageParam], tools: list[ChatCompletionToolParam]) -> ChatCompletion:
    return language_model().chat.completions.create(model=MODEL, messages=messages, tools=tools)


def ask(question: str) -> str:
    """Continue the conversation for as long as the model calls the tool."""
    messages: list[ChatCompletionMessageParam] = [
        {"role": "system", "content": "Answer in one sentence."},
        {"role": "user", "content": [{"type": "text", "text": question}]},
    ]
    for _ in range(TURNS_MAX):
        answer = complete.enqueue(messages, [WEATHER]).result(timeout=600).choices[0].message
        if not answer.tool_calls:
            return answer.content or ""

        for call in answer.tool_calls:
            messages += [
                {"role": "assistant", "tool_calls": [cast(ChatCompletionMessageToolCallParam, call.to_dict())]},
                {"role": "tool", "tool_call_id": call.id, "content": "sunny, 24 °C"},
            ]
    raise RuntimeError(f"the model has not answered in {TURNS_MAX} turns")


if __name__ == "__main__":
    with mq:
        print(ask(sys.argv[1]))
