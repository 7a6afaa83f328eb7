"""examples/chat.py works with OpenAI's real client, in a worker of its own. A local server stands in for the model."""

import json
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from tests.integration.broker import environment
from tests.needs import ROOT

pytestmark = pytest.mark.slow

CALL = {"id": "call-1", "type": "function", "function": {"name": "weather", "arguments": '{"city":"Rome"}'}}
USAGE = {"prompt_tokens": 9, "completion_tokens": 3, "total_tokens": 12}


class LanguageModel(BaseHTTPRequestHandler):
    """Calls the tool, and then repeats what that has returned."""

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.requests.append(request)
        last = request["messages"][-1]
        if last["role"] == "tool":
            choice = {"finish_reason": "stop", "message": {"role": "assistant", "content": f"It is {last['content']}."}}
        else:
            message = {"role": "assistant", "content": None, "tool_calls": [CALL]}
            choice = {"finish_reason": "tool_calls", "message": message}

        completion = {"id": "1", "object": "chat.completion", "created": 1, "model": request["model"], "usage": USAGE}
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("X-Request-ID", "request-1")
        self.end_headers()
        self.wfile.write(json.dumps({**completion, "choices": [{"index": 0, **choice}], "region": "eu"}).encode())

    def log_message(self, *_):
        pass


@pytest.fixture
def language_model():
    with ThreadingHTTPServer(("127.0.0.1", 0), LanguageModel) as server:
        server.requests = []
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.shutdown()


def test_the_model_gets_the_conversation_and_the_caller_its_completion(logmq_own_broker, language_model):
    pytest.importorskip("openai")
    variables = environment(
        {
            "LOGMQ_SERVER": logmq_own_broker.address,
            "OPENAI_BASE_URL": f"http://127.0.0.1:{language_model.server_port}",
            "OPENAI_API_KEY": "none",
            "no_proxy": "127.0.0.1",
            "PYTHONUTF8": "1",
        }
    )
    place = {"cwd": ROOT / "examples", "env": variables}
    with subprocess.Popen([sys.executable, "-m", "logmq", "worker", "chat:mq"], **place) as worker:
        try:
            answer = subprocess.check_output([sys.executable, "chat.py", "Is it warm?"], timeout=200, **place)
        finally:
            worker.terminate()

    assert answer.decode() == "It is sunny, 24 °C.\n"
    _, request = language_model.requests
    assert request["tools"][0]["function"]["parameters"]["required"] == ["city"]
    assert request["messages"] == [
        {"role": "system", "content": "Answer in one sentence."},
        {"role": "user", "content": [{"type": "text", "text": "Is it warm?"}]},
        {"role": "assistant", "tool_calls": [CALL]},
        {"role": "tool", "tool_call_id": "call-1", "content": "sunny, 24 °C"},
    ]
