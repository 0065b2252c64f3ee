"""What the tests of chats share."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from support import stored, until

JSON = "application/json"
TWO_TURNS = [("a", "u:a", "complete"), ("b", "u:a a:u:a u:b", "complete")]


def echo(messages):
    return [" ".join(f"{message['role'][0]}:{message['content']}" for message in messages)]


def ended(chat):
    until(lambda: all(turn.close_reason for turn in chat.read()))
    return [(turn.id, turn.text, turn.close_reason) for turn in chat.read()]


def asked(client, name, *ids):
    chat = client.chat(name)
    for id in ids:
        chat.ask(id, id)
    return chat


def until_ending(events, id):
    for event in events:
        yield event
        if event.get("answer", {}).get("id") == id and "closeReason" in event["answer"]:
            return


@contextmanager
def answering(client, pattern, generate, **options):
    stop = threading.Event()
    with ThreadPoolExecutor() as threads:
        worker = threads.submit(client.answer, pattern, generate, stop=stop, **options)
        try:
            yield
        finally:
            stop.set()
            worker.result()


def answers_of(chat):
    return chat.name.replace("/", "-answers/", 1) + "/"


def scratch_of(client, chat):
    return [stream.name for stream in client.list_streams(answers_of(chat))]


def buffer_of(client, chat, id):
    question = next(value for value in stored(client, chat.name) if value.get("id") == id)
    return answers_of(chat) + ".".join(filter(None, [id, question.get("token")]))


def asked_by_0_6(client, name, *ids):
    """Such questions have no token, so their answers stay in streams of their own."""
    stream = client.stream(name)
    stream.create()
    for id in ids:
        stream.append({"id": id, "prompt": id}, key=id)
    return client.chat(name)


def tool_call(id, needs_approval=False):
    call = {"type": "tool-input-available", "toolCallId": id, "toolName": "order", "input": {"n": 1}}
    request = {"type": "tool-approval-request", "toolCallId": id, "approvalId": f"for-{id}"}
    return [call, request] if needs_approval else [call]
