import asyncio
import json
import os
import signal
import threading
import time

import pytest
from support import Proxy, compact, sign, subscribe, until, when

from holdfast import Holdfast, InvalidWebhook, NotFound, Park, RetryLater


async def test_handler_that_blocks_its_event_loop_keeps_the_lease(aclient, client, name):
    subscription, stop = subscribe(client, name, {"a": [1]}, lease=3), asyncio.Event()

    async def handle(message, job):
        time.sleep(4)  # noqa: ASYNC251
        stop.set()

    await aclient.work(name, handle, stop=stop)
    assert subscription.status()["pending_streams"] == 0


def test_blocking_job_outlasts_its_lease_and_access_token(secured, name):
    with Holdfast(secured, token=lambda: sign("worker", seconds=2)) as client:
        subscription, stop = subscribe(client, name, {"a": [1]}, lease=3), threading.Event()
        client.work(name, lambda *_: (time.sleep(4), stop.set()), stop=stop)
        assert subscription.status()["pending_streams"] == 0


def test_outage_of_the_token_function_counts_no_attempt(secured, name):
    down = threading.Event()

    def token():
        assert not down.is_set()
        return sign("worker", seconds=2)

    with Holdfast(secured, token=sign("admin")) as admin, Holdfast(secured, token=token) as client:
        subscription = subscribe(admin, name, {"a": [1]}, lease=3, max_attempts=1)
        client.work(name, lambda _, job: (down.set(), job.cancelled.wait()), stop=down)
        until(lambda: subscription.status().get("last_ending"))
        assert subscription.status()["last_ending"] == "revoked"


def test_failures_are_counted_and_park_only_their_stream(client, name):
    errors = {"later": RetryLater(0), "park": Park("no"), "exit": SystemExit(), "text": ValueError("\ud800é" * 200)}
    kinds = [*errors, "hang", "fine"]
    subscription = subscribe(client, name, {kind: [kind] for kind in kinds}, max_attempts=2, concurrency=8)
    attempts = {kind: [] for kind in kinds}

    def handle(message, job):
        attempts[message.value].append(job.attempt)
        if message.value in errors:
            raise errors[message.value]
        if message.value == "hang":
            job.cancelled.wait()

    stop = when(lambda: subscription.status()["parked_streams"] == 5 and attempts["fine"])
    client.work(name, handle, concurrency=8, timeout=1, stop=stop)
    assert attempts == {kind: [1, 2] for kind in kinds} | {"park": [1], "fine": [1]}
    assert "job_timeout" in json.dumps(subscription.status())
    subscription.pause()
    subscription.update(lease=5, max_attempts=None)
    subscription.seek(f"{name}/hang", "now")
    subscription.retry()
    expected = {"status": "paused", "lease_ttl_ms": 5000, "parked_streams": 0, "pending_streams": 4}
    assert expected.items() <= subscription.status().items()
    subscription.resume()
    assert subscription.status()["status"] != "paused"
    subscription.delete()
    pytest.raises(NotFound, client.work, name, handle)


def test_generator_is_rejected_as_a_handler(client, name):
    def generator(*_):
        yield

    pytest.raises(ValueError, client.work, name, generator).match("handler must")
    pytest.raises(ValueError, client.work, name, print, on_close=generator).match("on_close must")


def test_backlogs_take_turns_and_closes_are_delivered(client, url, name):
    subscription = subscribe(client, name, {"a": range(5), "b": range(5)}, concurrency=2, wake_on_close=True)
    client.stream(f"{name}/c").create()
    client.stream(f"{name}/c").close()
    compact(url, f"{name}/b", 2, [])
    until(lambda: subscription.status()["pending_streams"] == 3)
    seen = []

    def record(value, job):
        seen.append((job.stream[-1], getattr(value, "value", value)))

    client.work(name, record, on_close=record, turn=0, stop=when(lambda: not subscription.status()["pending_streams"]))
    for stream, values in {"a": range(5), "b": range(1, 5), "c": []}.items():
        assert [value for key, value in seen if key == stream] == [*values, "complete"]
    assert {key for key, _ in seen[:4]} == set("abc")


def assert_released_after_one_message(subscription):
    status = subscription.status()
    [stream] = status["oldest_streams"]
    assert (status["wakes"], int(stream["acked_offset"][:20]), stream["failed_attempts"]) == ([], 2, 0)


def test_end_of_the_event_loop_releases_the_lease(aclient, client, name):
    subscription, running = subscribe(client, name, {"a": [0, 1]}, lease=600), asyncio.Event()

    async def handle(message, job):
        if message.value:
            running.set()
            await asyncio.Event().wait()

    async def main():
        worker = asyncio.create_task(aclient.work(name, handle))
        await running.wait()
        return worker

    assert asyncio.run(main()).cancelled()
    assert_released_after_one_message(subscription)


def test_keyboard_interrupt_releases_the_lease(client, name):
    subscription = subscribe(client, name, {"a": [0, 1]}, lease=600)
    # A background process inherits SIGINT as ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)

    def handle(message, job):
        if message.value:
            os.kill(os.getpid(), signal.SIGINT)
            job.cancelled.wait()

    pytest.raises(KeyboardInterrupt, client.work, name, handle)
    assert_released_after_one_message(subscription)


def test_lost_lease_cancels_the_handler(proxy, proxied, name):
    subscription, stop = subscribe(proxied, name, {"a": [1]}, lease=1), threading.Event()

    def handle(message, job):
        proxy.handle = lambda request: request.reply(502)
        job.cancelled.wait()
        stop.set()
        proxy.script()

    proxied.work(name, handle, stop=stop)
    until(lambda: subscription.status()["pending_streams"] == 1)


def test_failed_read_is_not_the_failure_of_the_stream(proxy, proxied, name):
    subscribe(proxied, name, {"a": [1]}, max_attempts=1)
    proxy.script(lambda request: request.reject(401, "unauthorized"), when=lambda request: "before=" in request.path)
    attempts = []
    proxied.work(name, lambda _, job: attempts.append(job.attempt), stop=when(lambda: attempts))
    assert attempts == [1]


def test_webhooks_are_verified_and_drain_a_backlog(client, name):
    seen = []

    def receive(request):
        webhook = client.verify_webhook(name, request.headers["webhook-signature"], request.body)
        result = client.handle_webhook(webhook, lambda message, _: seen.append(message.value), turn=0)
        request.reply(200, json.dumps(result).encode(), [("content-type", "application/json")])

    with Proxy(None) as receiver:
        receiver.handle = receive
        subscription = subscribe(client, name, {"a": range(5)}, webhook=receiver.url, max_attempts=1)
        until(lambda: seen and not subscription.status()["pending_streams"])
    assert (seen, len(receiver.requests)) == (list(range(5)), 5)
    signature, body = receiver.requests[0].headers["webhook-signature"], receiver.requests[0].body
    for cause, arguments in {
        "another subscription": ("other", signature, body),
        "missing": (name, None, body),
        "timestamp": (name, signature.replace("t=", "t=1", 1), body),
        "key is unknown": (name, signature.replace("kid=", "kid=x"), body),
        "does not match": (name, signature, body + b" "),
    }.items():
        with pytest.raises(InvalidWebhook, match=cause):
            client.verify_webhook(*arguments)


def test_webhook_receiver_can_roll_back(proxy, proxied, name):
    committed, failures = [], [RuntimeError("deadlock")]

    def receive(request):
        transaction = []

        def handle(message, job):
            if message.value == 3 and failures:
                # Nor may a renewal of the lease acknowledge anything.
                proxy.requests.clear()
                until(lambda: any(sent.path.endswith("/callback") for sent in proxy.requests) or job.cancelled.is_set())
                raise failures.pop()
            transaction.append(message.value)

        webhook = proxied.verify_webhook(name, request.headers["webhook-signature"], request.body)
        if (result := proxied.handle_webhook(webhook, handle))["failed"]:
            return request.reply(500)
        committed.extend(transaction)
        request.reply(200, json.dumps(result).encode(), [("content-type", "application/json")])

    with Proxy(None) as receiver:
        receiver.handle = receive
        subscribe(proxied, name, {"a": range(5)}, webhook=receiver.url, lease=2)
        until(lambda: 4 in committed)
    assert set(committed) == set(range(5))


@pytest.mark.parametrize("rolls_back", [False, True])
def test_webhook_receiver_that_builds_its_own_response_loses_nothing(client, name, rolls_back):
    committed = set()

    def receive(request):
        transaction = []
        webhook = client.verify_webhook(name, request.headers["webhook-signature"], request.body)
        failed = client.handle_webhook(webhook, lambda message, _: transaction.append(message.value), turn=0)["failed"]
        if failed and rolls_back:
            return request.reply(500)
        committed.update(transaction)
        request.reply(200, json.dumps({"done": True, "failed": failed}).encode())

    with Proxy(None) as receiver:
        receiver.handle = receive
        subscription = subscribe(client, name, {"a": range(5)}, webhook=receiver.url)
        until(lambda: committed and not subscription.status()["pending_streams"])
    assert committed == set(range(5))


@pytest.mark.parametrize("body", [b'{"done":true}', b"ok"])
def test_webhook_receiver_with_a_fixed_response_handles_each_message_once(client, name, body):
    handled, failures = [], [RetryLater(0)]

    def handle(message, _):
        if message.value == 3 and failures:
            raise failures.pop()
        handled.append(message.value)

    def receive(request):
        webhook = client.verify_webhook(name, request.headers["webhook-signature"], request.body)
        client.handle_webhook(webhook, handle, turn=0)
        request.reply(200, body)

    with Proxy(None) as receiver:
        receiver.handle = receive
        subscription = subscribe(client, name, {"a": range(5)}, webhook=receiver.url)
        until(lambda: handled and not subscription.status()["pending_streams"])
    assert handled == list(range(5))


def test_fixed_response_loses_nothing_if_the_provisional_result_is_rejected(client, proxy, proxied, name):
    handled, failures = set(), [RetryLater(0)]

    def handle(message, _):
        if message.value == 1 and failures:
            raise failures.pop()
        handled.add(message.value)

    def receive(request):
        webhook = client.verify_webhook(name, request.headers["webhook-signature"], request.body)
        proxied.handle_webhook(webhook, handle)
        request.reply(200, b'{"done":true}')

    with Proxy(None) as receiver:
        proxy.script(*[lambda request: request.reply(403)] * 2, when=lambda request: b"if_response" in request.body)
        receiver.handle = receive
        subscription = subscribe(client, name, {"a": range(3)}, webhook=receiver.url, lease=3)
        until(lambda: handled and not subscription.status()["pending_streams"])
    assert handled == {0, 1, 2}


@pytest.mark.parametrize("acknowledge", [False, True])
def test_webhook_receiver_can_respond_first(client, name, acknowledge):
    with Proxy(None) as receiver:
        receiver.handle, seen = lambda request: request.reply(202), []
        subscription = subscribe(client, name, {"a": [1]}, webhook=receiver.url, lease=600)
        [request] = until(lambda: receiver.requests)
        webhook = client.verify_webhook(name, request.headers["webhook-signature"], request.body)
        client.handle_webhook(webhook, lambda message, _: seen.append(message.value), acknowledge=acknowledge)
        until(lambda: not subscription.status()["pending_streams"])
    assert seen == [1]


def test_fork_does_not_repeat_jobs(client, name):
    subscription, seen = subscribe(client, name, {"a": [1]}, fork_start="fork_offset"), []
    client.fork(f"{name}/a", f"{name}/b")
    client.stream(f"{name}/b").append(2)
    stop = when(lambda: {1, 2} <= set(seen) and not subscription.status()["pending_streams"])
    client.work(name, lambda message, _: seen.append(message.value), stop=stop)
    assert sorted(seen) == [1, 2]


def test_idle_worker_outlasts_several_access_tokens(secured, name):
    with Proxy(secured) as proxy, Holdfast(proxy.url, token=lambda: sign("worker", seconds=1)) as client:
        subscribe(client, name, {})
        stop = when(lambda: sum("long-poll" in request.path for request in proxy.requests) >= 3)
        client.work(name, print, stop=stop)
        assert stop.is_set()
