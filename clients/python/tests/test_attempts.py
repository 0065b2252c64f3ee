"""Responses with a job, which can have several attempts."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import sign, state, subscribe, take, until, when

from holdfast import Conflict, Holdfast, InvalidRequest, Job, NotFound, Park


def job(attempt, **fields):
    return Job("questions/1", attempt, attempt, fence=f"f{attempt:040}", **fields)


def untouched():
    pytest.fail("the model was called")


def fail_once(client, name, **options):
    """Leaves the output of a first attempt."""

    def source():
        yield "partial"
        until(lambda: "partial" in state(client, name)[0])
        raise NotFound("stream_not_found", "an error of the model that resembles one of the response")

    pytest.raises(NotFound, client.respond, name, source, job=job(1), **options)


def test_reader_discards_the_output_of_a_failed_attempt(client, name):
    subscription, has_read = subscribe(client, name, {"a": [1]}), threading.Event()

    def handle(message, job):
        def model():
            yield f"attempt {job.attempt}"
            if job.attempt == 1:
                has_read.wait()
                raise RuntimeError("429")

        client.respond(name, model, job=job)

    with ThreadPoolExecutor() as threads, client.history(name) as history:
        stop = when(lambda: has_read.is_set() and not subscription.status()["pending_streams"])
        threads.submit(client.work, name, handle, stop=stop)
        first = take(history, 1)
        has_read.set()
        assert first + take(history, 2) == ["attempt 1", "deleted", "attempt 2"]
    assert state(client, name) == ("attempt 2", "complete")
    assert client.respond(name, untouched, job=job(3)).close_reason == "complete"


@pytest.mark.parametrize("has_written", [False, True])
@pytest.mark.parametrize("then", [["late"], [], None])
def test_earlier_attempt_can_neither_write_nor_close(client, name, has_written, then, caplog):
    has_started = threading.Event()

    def later():
        has_started.set()
        until(lambda: f"taken over {name!r}" in caplog.text)
        yield "answer"

    def earlier():
        if has_written:
            yield "partial"
            until(client.stream(name).read)
        threads.submit(client.respond, name, later, job=job(2))
        has_started.wait()
        # `None` raises, for which a last attempt would close the stream.
        yield from then

    with ThreadPoolExecutor() as threads:
        assert client.respond(name, earlier, job=job(1), max_attempts=1).close_reason == "complete"
    assert state(client, name) == ("answer", "complete")


def test_repeated_webhook_does_not_wait_for_its_own_wake(client, name):
    fail_once(client, name)
    with pytest.raises(Conflict, match="same wake"):
        client.respond(name, untouched, job=job(1))
    client.respond(name, "answer", job=job(2))
    assert state(client, name) == ("answer", "complete")


def test_name_that_a_fork_retains_is_not_mistaken_for_a_takeover(client, name, caplog):
    client.respond(name, "deleted")
    client.fork(name, f"{name}/fork")
    client.stream(name).delete()
    with pytest.raises(Conflict, match="retained for its forks"):
        client.respond(name, untouched, job=job(1))
    assert "taken over" not in caplog.text


@pytest.mark.parametrize(
    ("last", "source", "cause"),
    [
        (job(5), lambda: 1 / 0, "by zero"),
        (job(2, max_attempts=2), lambda: 1 / 0, "by zero"),
        (job(6), untouched, "all 5"),
    ],
)
def test_last_attempt_fails_for_good(client, name, last, source, cause, caplog):
    fail_once(client, name)
    assert client.respond(name, source, job=last).close_reason == "failed"
    assert cause in caplog.text


def test_model_is_called_although_the_job_has_spent_its_attempts(client, name):
    client.respond(name, "answer", job=job(6))
    assert state(client, name) == ("answer", "complete")


def test_park_fails_for_good(client, name):
    def source():
        raise Park

    pytest.raises(Park, client.respond, name, source, job=job(1))
    assert state(client, name) == ("", "failed")


async def test_timeout_of_the_last_attempt_fails_for_good(client, aclient, name):
    subscription, endings, stop = subscribe(client, name, {"a": [1]}), [], asyncio.Event()

    async def handle(message, job):
        endings.append(await aclient.respond(name, asyncio.Event().wait, job=job, max_attempts=1))
        stop.set()

    await aclient.work(name, handle, timeout=0.5, stop=stop)
    assert (endings[0].close_reason, subscription.status()["pending_streams"]) == ("failed", 0)


async def test_shutdown_leaves_the_stream_to_the_next_worker(client, aclient, name):
    subscribe(client, name, {"a": [1]})

    async def model():
        worker.cancel()
        await asyncio.Event().wait()

    async def handle(message, job):
        await aclient.respond(name, model, job=job, max_attempts=1)

    await asyncio.wait([worker := asyncio.create_task(aclient.work(name, handle))])
    assert state(client, name) == ("", None)


@pytest.mark.parametrize("before", range(5))
def test_stop_is_final_before_any_request_of_an_attempt(client, proxy, proxied, name, before):
    fail_once(client, name)
    steps = [lambda request: request.forward()] * before
    proxy.script(*steps, lambda request: (client.cancel(name, create=True), request.forward()))
    assert proxied.respond(name, untouched, job=job(2)).close_reason == "cancelled"


@pytest.mark.parametrize("lost", range(7))
def test_attempt_survives_the_loss_of_any_response(client, proxy, proxied, name, lost):
    fail_once(client, name)
    proxy.script(*[lambda request: request.forward()] * lost, lambda request: request.forward(lose=True))
    proxied.respond(name, "answer", job=job(2))
    assert state(client, name) == ("answer", "complete")


def test_next_attempt_may_have_other_options_and_keeps_inherited_data(client, name):
    client.respond(f"{name}/source", "inherited ")
    headers = {"Stream-Forked-From": f"/v1/stream/{name}/source"}
    fail_once(client, name, headers=headers)
    client.respond(name, "answer", job=job(2), headers=headers, ttl=600)
    assert state(client, name) == ("inherited answer", "complete")


def test_output_that_cannot_be_discarded_is_a_named_failure(client, secured, name, caplog):
    fail_once(client, name)
    client.fork(name, f"{name}/fork")
    assert client.respond(name, untouched, job=job(2)).close_reason == "failed"
    with Holdfast(secured, token=sign("worker")) as limited:
        fail_once(limited, name)
        assert limited.respond(name, untouched, job=job(2)).close_reason == "failed"
    assert "stream_has_forks" in caplog.text and "forbidden" in caplog.text


def test_job_without_a_fence_is_rejected(client, name):
    with pytest.raises(InvalidRequest, match="no fence"):
        client.respond(name, untouched, job=Job("questions/1", 1, 1))


@pytest.mark.parametrize("content_type", ["text/plain", "application/json"])
@pytest.mark.parametrize("seq", [None, "1"])
def test_data_of_the_application_is_not_discarded(client, name, content_type, seq):
    client.stream(name).create()
    client.stream(name).append("kept", seq=seq)
    with pytest.raises(Conflict, match="no attempt has written"):
        client.respond(name, untouched, job=job(1), content_type=content_type, idle_timeout=None)
    client.stream(name).append("unfenced", seq="2")
    assert client.stream(name).read() == ["kept", "unfenced"]


def test_response_that_cannot_be_created_ends_as_failed(client, name):
    options = {"headers": {"Stream-Forked-From": f"/v1/stream/{name}-missing"}, "max_attempts": 2}
    pytest.raises(NotFound, client.respond, name, untouched, job=job(1), **options)
    assert client.respond(name, untouched, job=job(2), **options).close_reason == "failed"
    assert state(client, name) == ("", "failed")


@pytest.mark.parametrize("encode", [str, str.encode])
def test_error_event_fails_the_last_attempt(client, name, encode):
    event = encode('data: {"type":"error","errorText":"busy"}\n\n')
    assert client.respond(name, [event], job=job(5)).close_reason == "failed"
