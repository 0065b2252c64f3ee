"""`serve_chat()` in an application of FastAPI."""

import json
import socket
import threading

import httpx
import pytest
import uvicorn
from chat_support import JSON, answering, asked, buffer_of, ended, tool_call
from fastapi import FastAPI, Request, Response
from support import live_readers, until

from holdfast import Holdfast, serve_chat

MESSAGE = {"parts": [{"type": "text", "text": "Hi"}, {"type": "file", "mediaType": "a/b", "url": "data:,x"}]}


@pytest.fixture(scope="module")
def application(url):
    app = FastAPI()

    @app.api_route("/{name:path}", methods=["GET", "PUT", "DELETE", "POST"])
    async def chat(name: str, request: Request) -> Response:
        return await serve_chat(holdfast, name, request, last=2, max_question_bytes=10, max_request_bytes=1000)

    server = uvicorn.Server(uvicorn.Config(app, log_config=None, lifespan="off", loop="asyncio", ws="none"))
    with Holdfast(url, timeout=60) as holdfast, socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=server.run, args=[[listener]], daemon=True)
        thread.start()
        with httpx.Client(base_url=f"http://127.0.0.1:{listener.getsockname()[1]}", timeout=None) as http:
            yield http
        server.should_exit = True
        thread.join()


@pytest.fixture
def send(application, name):
    def send(method, body=None, **query):
        content = body if body is None or isinstance(body, bytes) else json.dumps(body)
        return application.request(method, f"/{name}/1", params=query, content=content)

    return send


def events_of(response):
    return (json.loads(line.removeprefix("data:")) for line in response.iter_lines() if line)


def poll(send, **query):
    """The next event that is no heartbeat."""
    return until(lambda: [*filter(None, events_of(send("GET", poll="", **query)))])


def test_a_page_asks_decides_pages_and_deletes(client, send, name):
    def generate(_, question):
        return ["Paid", "."] if question.decisions else tool_call("1", needs_approval=True)

    assert send("GET").json() == {"turns": [], "after": "-1"}
    assert send("PUT", {"input": "a", "parent": None}, ask="a").status_code == 204
    assert send("PUT", stop="a").status_code == 204
    assert send("PUT", {"input": MESSAGE}, ask="b").status_code == 204
    first = {"id": "a", "prompt": "a", "parent": None, "values": [], "closeReason": "cancelled"}
    new = send("GET", after="-1").json()
    assert new["turns"] == [first, {"id": "b", "prompt": "Hi", "input": MESSAGE, "values": []}]
    chat, decisions = client.chat(f"{name}/1"), [{"toolCallId": "1", "approved": True}]
    with answering(client, f"{name}/*", generate, content_type=JSON):
        ended(chat)
        decided = send("PUT", {"decisions": decisions}, decide="b").json()
        assert send("PUT", {"decisions": []}, decide="b").json() == decided
        ended(chat)
    assert decided == {"id": decided["id"], "prompt": "", "parent": "b", "decisions": decisions}
    assert send("GET", after=new["after"]).json()["turns"] == [
        decided | {"values": ["Paid."], "closeReason": "complete"}
    ]
    page = send("GET")
    assert page.headers["cache-control"] == "no-store, no-transform"
    assert [turn["id"] for turn in page.json()["turns"]] == ["b", decided["id"]]
    older = send("GET", before=page.json()["before"]).json()
    assert older["turns"] == [first] and "before" not in older
    assert send("DELETE").status_code == 204
    assert send("GET", after=new["after"]).json() == {"turns": [], "after": "-1", "deleted": True}
    assert poll(send, answer="b")[0]["values"] == [{"type": "error", "errorText": "The chat was deleted."}]


def test_a_cursor_continues_in_the_buffer_in_the_record_and_after_another_attempt(client, send, name):
    chat = asked(client, f"{name}/1", "a")
    buffer = client.stream(buffer_of(client, chat, "a"))

    def delta(text):
        return {"type": "text-delta", "id": "0", "delta": text}

    buffer.create()
    buffer.append(delta("void"))
    [void] = poll(send, answer="a")
    buffer.delete()
    buffer.create()
    buffer.append(delta("😀"))
    [first] = poll(send, answer="a", cursor=void["cursor"])
    assert (first["values"], first["discard"], first["cursor"][-2:]) == ([delta("😀")], True, ".2")
    buffer.append(delta("b"))
    buffer.append(delta("c"))
    [second] = poll(send, answer="a", cursor=first["cursor"])
    assert (second["values"], second["discard"]) == ([delta("bc")], False)
    chat.stop("a")
    ending = {"closeReason": "cancelled", "discard": False}
    assert poll(send, answer="a", cursor=first["cursor"]) == [ending | {"values": [delta("bc")]}]
    assert poll(send, answer="a", cursor=void["cursor"]) == [ending | {"values": [delta("😀bc")], "discard": True}]


def test_events_begin_with_a_heartbeat_and_end_with_the_answer_or_the_page(client, application, url, name):
    chat = asked(client, f"{name}/1", "a")
    until(lambda: live_readers(url) == 0)
    with application.stream("GET", f"/{chat.name}?answer=a") as response:
        events = events_of(response)
        assert next(events) == {}
        until(lambda: live_readers(url))
    until(lambda: live_readers(url) == 0)
    with application.stream("GET", f"/{chat.name}?answer=a") as response:
        assert response.headers["content-type"] == "text/event-stream"
        with answering(client, f"{name}/*", lambda _: ["Hel", "lo"]):
            events = list(events_of(response))
    assert "".join(value for event in events for value in event.get("values", ())) == "Hello"
    assert events[-1]["closeReason"] == "complete"


def test_invalid_requests_are_rejected_without_the_name_of_the_chat(client, send, name):
    chat = asked(client, f"{name}/1", "a")
    script = {"parts": [{"type": "tool-order", "output": 1}]}
    rejected = [
        (405, send("POST")),
        (405, send("GET", stop="a")),
        (405, send("DELETE", answer="a")),
        (400, send("GET", before="x")),
        (400, send("GET", after="")),
        (400, send("GET", answer="../a")),
        (400, send("GET", answer="a", cursor="x")),
        (400, send("PUT", stop="a.b")),
        (400, send("PUT", b"{", ask="b")),
        (400, send("PUT", {}, ask="b")),
        (400, send("PUT", {"input": script}, ask="b")),
        (400, send("PUT", {"input": "b", "parent": 1}, ask="b")),
        (400, send("PUT", {"decisions": [{}]}, decide="a")),
        (413, send("PUT", {"input": "é" * 6}, ask="b")),
        (413, send("PUT", {"input": "b", "padding": "x" * 1000}, ask="b")),
        (409, send("PUT", {"input": "other"}, ask="a")),
        (409, send("PUT", {"input": "b", "parent": "missing"}, ask="b")),
        (409, send("PUT", {"decisions": []}, decide="a")),
    ]
    client.stream(chat.name).close()
    rejected.append((409, send("PUT", {"input": "b"}, ask="b")))
    assert [response.status_code for _, response in rejected] == [status for status, _ in rejected]
    assert not any(name in response.text for _, response in rejected)
    assert len(chat.read()) == 1
