"""A response counts its own attempts, and its job succeeds only once it has ended."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest
from support import eventually, state, stored, subscribe, until

from holdfast import FailResponse, Holdfast, InvalidRequest, Job, RetryLater

DAY = 86_400


def uncounted(generation):
    """A job whose earlier deliveries the server has not counted."""
    return Job("questions/1", generation, 1, fence=f"f{generation:040}")


def failing():
    raise RuntimeError("429")


def delaying():
    raise RetryLater(DAY)


@contextmanager
def chat(client, name, handle_first, **settings):
    """Asks two questions in one stream. The block is left once both are acknowledged."""
    subscription, stop = subscribe(client, name, {"chat ü;:": ["first", "second"]}, **settings), threading.Event()

    def handle(message, job):
        return handle_first(job) if message.value == "first" else None

    with ThreadPoolExecutor() as threads:
        threads.submit(client.work, name, handle, stop=stop)
        try:
            yield subscription
            until(lambda: not subscription.status()["pending_streams"])
        finally:
            stop.set()


def test_limit_holds_for_attempts_that_the_server_does_not_count(client, name):
    calls = []

    def model():
        calls.append(1)
        yield "partial"
        until(client.stream(name).read)
        failing()

    for generation in 1, 2:
        pytest.raises(RuntimeError, client.respond, name, model, job=uncounted(generation), max_attempts=3)
    assert client.respond(name, model, job=uncounted(3), max_attempts=3).close_reason == "failed"
    assert len(calls) == 3


def test_model_is_not_called_after_the_last_attempt_has_died(client, name):
    pytest.raises(RuntimeError, client.respond, name, failing, job=uncounted(1))
    assert client.respond(name, pytest.fail, job=uncounted(2), max_attempts=1).close_reason == "failed"


@pytest.mark.parametrize(
    ("seq", "expected"),
    [
        (".000000+", ("answer", "complete")),
        (".000000.1.chat:chats/%C3%BC;+", ("partial", "failed")),
        (".000000.1.chat:chats/%C3%BC;refunded", ("answer", "complete")),
        (".000000.1.;delayed", ("partial", "failed")),
    ],
)
def test_count_of_other_versions_and_packages(client, name, seq, expected):
    stream = client.stream(name, content_type="text/plain")
    stream.create()
    stream.append("partial", seq=f"f{0:040}{seq}")
    client.respond(name, "answer", job=uncounted(1), max_attempts=1)
    assert state(client, name) == expected


async def test_shutdown_costs_no_attempt(client, aclient, name):
    subscribe(client, name, {"a": [1]})

    async def model():
        worker.cancel()
        await asyncio.Event().wait()

    async def handle(message, job):
        await aclient.respond(name, model, job=job, max_attempts=1)

    await asyncio.wait([worker := asyncio.create_task(aclient.work(name, handle))])
    last = Job("a", 2, 1, fence="f" * 41)
    assert (await aclient.respond(name, "answer", job=last, max_attempts=1)).close_reason == "complete"


def test_death_in_the_last_delivery_does_not_park_an_open_response(client, proxy, name):
    subscription, has_died = subscribe(client, name, {"a": [1]}, max_attempts=2, lease=3), threading.Event()
    proxy.handle = lambda request: has_died.is_set() or request.forward()

    def dying(job):
        if job.attempt > 1:
            has_died.set()
            job.cancelled.wait()
        failing()

    with Holdfast(proxy.url, timeout=1) as mortal:
        mortal.work(name, lambda _, job: mortal.respond(name, lambda: dying(job), job=job), stop=has_died)
    stop = threading.Event()
    client.work(name, lambda _, job: (client.respond(name, pytest.fail, job=job), stop.set()), stop=stop)
    assert (state(client, name), subscription.status()["pending_streams"]) == (("", "failed"), 0)


def test_progress_is_saved_after_a_retried_response(client, name):
    subscribe(client, name, {"a": ["first", "second"]})
    generations, stop = [], threading.Event()

    def handle(message, job):
        source = failing if (message.value, job.attempt) == ("first", 1) else "answer"
        client.respond(f"{name}-{message.value}", source, job=job)
        generations.append(job.generation)
        if message.value == "second":
            stop.set()

    client.work(name, handle, turn=DAY, stop=stop)
    assert len(set(generations)) == 2


@pytest.mark.parametrize("first", [{"source": failing}, {"source": "unused", "max_attempts": 0}])
def test_caught_error_does_not_acknowledge_the_job(client, name, first):
    def handle(job):
        with suppress(Exception):
            client.respond(name, job=job, **(first if job.attempt == 1 else {"source": "answer"}))

    with chat(client, name, handle):
        pass
    assert state(client, name) == ("answer", "complete")


@pytest.mark.parametrize("mistake", ["deadline", "task", "generator"])
async def test_job_waits_for_the_ending(client, aclient, name, mistake):
    subscription, stop, tasks = subscribe(client, name, {"a": [1]}), asyncio.Event(), []

    async def handle(message, job):
        if job.attempt > 1:
            await aclient.respond(name, "answer", job=job)
        elif mistake == "deadline":
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(aclient.respond(name, asyncio.Event().wait, job=job), 0.2)
        elif mistake == "task":
            tasks.append(asyncio.create_task(aclient.respond(name, failing, job=job)))
        else:
            return (chunk for chunk in "answer")

    worker = asyncio.create_task(aclient.work(name, handle, stop=stop))
    await eventually(lambda: not subscription.status()["pending_streams"])
    stop.set()
    await asyncio.gather(worker, *tasks, return_exceptions=True)
    assert state(client, name) == ("answer", "complete")


@pytest.mark.parametrize("expected", [("other", "complete"), ("", "cancelled")])
def test_handler_that_ends_the_response_itself_is_not_retried(client, name, expected):
    calls = []

    def handle(job):
        calls.append(job)
        with suppress(RuntimeError):
            client.respond(name, failing, job=job)
        client.respond(name, "other", job=job) if expected[0] else client.cancel(name)

    with chat(client, name, handle):
        pass
    assert (state(client, name), len(calls)) == (expected, 1)


def test_response_that_begins_after_its_job_has_one_attempt(client, name):
    jobs = []
    with chat(client, name, jobs.append):
        pass
    assert client.respond(name, failing, job=jobs[0]).close_reason == "failed"


@pytest.mark.parametrize("job", [None, uncounted(1)])
@pytest.mark.parametrize(
    ("content_type", "chunks", "message", "expected"),
    [
        ("text/plain", [], "No credit.", ["No credit."]),
        ("text/plain", ["Becau"], "No credit.", ["Becau\n\nNo credit."]),
        ("text/plain", ["Becau"], None, ["Becau"]),
        ("application/json", ["Becau"], {"error": "credit"}, ["Becau", {"error": "credit"}]),
    ],
)
def test_application_fails_a_response_at_once(client, name, job, content_type, chunks, message, expected):
    def source():
        yield from chunks
        raise FailResponse(message)

    assert client.respond(name, source, job=job, content_type=content_type).close_reason == "failed"
    assert stored(client, name) == expected


def test_response_fails_although_its_message_cannot_be_stored(client, name, caplog):
    def source():
        raise FailResponse({"error": "not text"})

    pytest.raises(InvalidRequest, client.respond, f"{name}/plain", source)
    assert state(client, f"{name}/plain") == ("", "failed")
    assert client.respond(f"{name}/job", source, job=uncounted(1)).close_reason == "failed"
    assert "must be str or bytes" in caplog.text


@pytest.mark.parametrize("job", [None, uncounted(1)])
def test_failure_yields_to_an_earlier_stop(client, name, job):
    def source():
        client.cancel(name)
        raise FailResponse("late")

    assert client.respond(name, source, job=job).close_reason == "cancelled"


@pytest.mark.parametrize("create", [False, True])
def test_stop_ends_the_delay_of_its_job(client, name, create):
    with chat(client, name, lambda job: client.respond(name, delaying, job=job)) as subscription:
        until(lambda: subscription.status()["deferred_streams"])
        client.cancel(name, create=create)
    assert state(client, name) == ("", "cancelled")


def test_stop_prevents_a_delay_that_is_not_yet_reported(client, name):
    def handle(job):
        try:
            client.respond(name, delaying, job=job)
        finally:
            client.cancel(name)

    with chat(client, name, handle):
        pass
    assert state(client, name) == ("", "cancelled")


def test_stop_ends_a_delay_whose_report_is_in_flight(client, proxy, proxied, name):
    is_reporting, is_waiting = threading.Event(), threading.Event()

    def handle(request):
        if b"delay_ms" in request.body and not is_reporting.is_set():
            is_reporting.set()
            is_waiting.wait()
        was_reporting = is_reporting.is_set()
        request.forward()
        if was_reporting and request.path.endswith(("/status", "/retry")):
            is_waiting.set()

    proxy.handle = handle
    with chat(proxied, name, lambda job: client.respond(name, delaying, job=job)):
        is_reporting.wait()
        proxied.cancel(name)
    assert state(client, name) == ("", "cancelled")


def test_stop_succeeds_without_the_permission_to_end_the_delay(client, proxy, proxied, name):
    proxy.handle = lambda request: request.reject(403, "forbidden") if "__ds" in request.path else request.forward()
    with chat(client, name, lambda job: client.respond(name, delaying, job=job)) as subscription:
        until(lambda: subscription.status()["deferred_streams"])
        assert proxied.cancel(name).close_reason == "cancelled"
        subscription.retry()
