"""Conversations in the types of OpenAI, Anthropic and LangChain reach a task as they were sent.

The packages take seconds to import, so fixtures do that. `make test-extra` installs them.
"""

import json
from copy import deepcopy

import pytest
from pydantic import SecretStr, create_model
from tests.unit.api.task_values import described, needs_pydantic, received, returned, shown, signature

pytestmark = pytest.mark.slow

SCHEMA = {"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"], "title": "Weather"}
OPENAI_MESSAGES = [
    {"role": "system", "content": "Be brief."},
    {"role": "user", "content": ""},
    {
        "role": "user",
        "content": [
            {"type": "text", "text": "Where is this?"},
            {"type": "image_url", "image_url": {"url": "data:image/png;base64,AAAA"}},
        ],
    },
    {
        "role": "assistant",
        "content": None,
        "tool_calls": [
            {"id": "1", "type": "function", "function": {"name": "weather", "arguments": '{"city":"Rome"}'}}
        ],
    },
    {"role": "tool", "tool_call_id": "1", "content": "sunny"},
]
ANTHROPIC_MESSAGES = [
    {"role": "user", "content": "Is it warm in Rome?"},
    {
        "role": "assistant",
        "content": [
            {"type": "thinking", "thinking": "A tool knows.", "signature": "abc"},
            {"type": "text", "text": "One moment."},
            {"type": "tool_use", "id": "1", "name": "weather", "input": {"city": "Rome", "days": [1, 2.5]}},
        ],
    },
    {
        "role": "user",
        "content": [
            {"type": "tool_result", "tool_use_id": "1", "content": "sunny"},
            {"type": "tool_result", "tool_use_id": "1", "content": [{"type": "text", "text": "warm"}]},
            {"type": "text", "text": "And tomorrow?", "cache_control": {"type": "ephemeral"}},
        ],
    },
]


@pytest.fixture
def openai():
    return pytest.importorskip("openai.types.chat")


@pytest.fixture
def anthropic():
    return pytest.importorskip("anthropic.types")


@pytest.fixture
def langchain():
    return pytest.importorskip("langchain_core.messages")


def assert_arrives(kind, value):
    """`repr` also shows the order of keys."""
    task = signature(kind, strict=True)
    expected = deepcopy(value)
    for arrived in (received(task, value), returned(task, value), value):
        assert (described(arrived), repr(arrived)) == (described(expected), repr(expected))


def test_the_messages_and_tools_of_openai(openai):
    assert_arrives(list[openai.ChatCompletionMessageParam], OPENAI_MESSAGES)
    tool = {"type": "function", "function": {"name": "weather", "parameters": SCHEMA}}
    assert_arrives(list[openai.ChatCompletionToolParam], [tool])


def test_a_message_keeps_the_keys_of_other_providers(openai):
    assert_arrives(
        list[openai.ChatCompletionMessageParam], [{"role": "assistant", "reasoning": "Hm.", "content": "No."}]
    )


@pytest.mark.parametrize("collect", [tuple, iter])
def test_the_parts_of_a_message_may_be_any_iterable(openai, collect):
    parts = OPENAI_MESSAGES[2]["content"]
    task = signature(list[openai.ChatCompletionMessageParam], strict=True)
    assert received(task, [{"role": "user", "content": collect(parts)}]) == [OPENAI_MESSAGES[2]]


@needs_pydantic("2.13")
def test_a_conversation_within_a_model_keeps_its_parts_and_tool_calls(openai):
    model = create_model("Conversation", messages=(list[openai.ChatCompletionMessageParam], ...), model=(str, "small"))
    arrived = received(signature(model, strict=True), model(messages=OPENAI_MESSAGES))
    assert (arrived.messages, arrived.model_fields_set) == (OPENAI_MESSAGES, {"messages"})


@pytest.mark.parametrize(
    ("message", "fault"),
    [
        ({"role": "tool", "content": "sunny"}, "tool_call_id: Field required"),
        ({"role": "user", "content": [{"type": "text", "text": 7}]}, "text: Input should be a valid string"),
        ({"role": "robot", "content": "Hello"}, "5.role: Input should be one of 'developer', 'system'"),
        ({"role": "user", "content": [{"type": "smell"}]}, "content.0.type: Input should be one of 'text'"),
    ],
)
def test_a_wrong_message_is_refused_in_a_few_words(openai, message, fault):
    with pytest.raises(TypeError, match=fault) as refusal:
        received(signature(list[openai.ChatCompletionMessageParam]), [*OPENAI_MESSAGES, message])
    assert len(str(refusal.value)) < 240


def test_an_answer_that_is_still_a_model_is_refused_with_its_place_and_the_remedy(openai):
    task = signature(list[openai.ChatCompletionMessageParam], strict=True)
    answer = openai.ChatCompletionMessage(**OPENAI_MESSAGES[3])
    faults = [
        (answer, "value[5]", answer),
        ({"role": "assistant", "tool_calls": answer.tool_calls}, "value[5]['tool_calls'][0]", answer.tool_calls[0]),
    ]
    for message, place, culprit in faults:
        with pytest.raises(TypeError) as refusal:
            received(task, [*OPENAI_MESSAGES, message])
        assert f"argument {place} of task shop.task: a dict is expected, not {type(culprit).__name__};" in str(
            refusal.value
        )
        assert "convert the model to a dict, as with .to_dict()" in str(refusal.value)
    assert received(task, [answer.to_dict()]) == [OPENAI_MESSAGES[3]]


def test_the_messages_and_tools_of_anthropic(anthropic):
    assert_arrives(list[anthropic.MessageParam], ANTHROPIC_MESSAGES)
    assert_arrives(list[anthropic.ToolParam], [{"name": "weather", "input_schema": SCHEMA}])


def test_the_blocks_of_an_answer_have_to_be_sent_back_as_dicts(anthropic):
    """JSON cannot tell such a block from the dict with the same fields."""
    block = anthropic.TextBlock(type="text", text="Yes.")
    task = signature(list[anthropic.MessageParam])
    with pytest.raises(TypeError, match="changes from TextBlock to dict"):
        received(task, [{"role": "assistant", "content": [block]}])

    [message] = received(task, [{"role": "assistant", "content": [block.to_dict()]}])
    assert message["content"][0]["text"] == "Yes."


def test_a_secret_within_a_message_is_masked(anthropic):
    use = {"type": "tool_use", "id": "1", "name": "log_in", "input": {"password": SecretStr("hunter2")}}
    task = signature(list[anthropic.MessageParam], strict=False)  # the secret arrives as a string
    [messages] = json.loads(shown(task, [{"role": "assistant", "content": [use]}]))["args"]
    assert messages == [{"role": "assistant", "content": [use | {"input": {"password": "**********"}}]}]


def test_the_messages_of_langchain(langchain):
    messages = [
        langchain.SystemMessage("Be brief."),
        langchain.HumanMessage([{"type": "text", "text": "Is it warm in Rome?"}]),
        langchain.AIMessage("", tool_calls=[{"name": "weather", "args": {"city": "Rome"}, "id": "1"}]),
        langchain.ToolMessage("sunny", tool_call_id="1"),
        langchain.AIMessageChunk("It is"),
    ]
    assert_arrives(list[langchain.AnyMessage], messages)
