"""Opens the source of a response, copies it into a writer, and closes it, in the application's thread or task."""

import asyncio
import inspect
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack, ExitStack

from ._chunks import Chunks
from ._errors import invalid, require
from ._inbox import result_of
from ._runtime import Coro, Remote, application_loop, call_back, in_thread, io_loop, log, run_async, until
from ._tool_results import ToolResult
from ._writer import Pipeline

_Chunked = Iterable[object] | AsyncIterable[object]
_Opened = _Chunked | AbstractContextManager[_Chunked] | AbstractAsyncContextManager[_Chunked]
Source = _Chunked | Callable[[], _Opened | Awaitable[_Opened]]
ToolListener = Callable[[list[ToolResult]], Coro[None]]
"""Runs on the I/O thread. The source waits for it, before the chunk with these results is stored."""

# A source that never waits lets other tasks run, and itself be cancelled, this often.
_CHUNKS_PER_YIELD = 256


def _is_iterable(source: object) -> bool:
    return isinstance(source, Iterable | AsyncIterable)


def _require_chunks(source: object) -> None:
    """A whole result of a model, such as that of LangGraph's `invoke()`, is iterable, but yields only its fields."""
    kind = type(source).__name__
    # A Pydantic model that defines `__iter__` itself may well yield chunks.
    iterate = getattr(type(source), "__iter__", None)
    is_model = str(getattr(iterate, "__module__", "")).startswith("pydantic.")
    is_result = is_model or isinstance(source, Mapping)
    require(not is_result, f"the source must yield chunks, but is a {kind}; pass its text instead")


def _close(source: object) -> object:
    close = getattr(source, "aclose", None) or getattr(source, "close", None)
    return close and close()


async def _close_async(source: object) -> None:
    closing = _close(source)
    if inspect.isawaitable(closing):
        await closing


def _wait_for(coroutine: Coro[None]) -> None:
    """Runs a coroutine on the I/O thread. Unlike a blocking call of the client, it takes no callbacks meanwhile."""
    remote = Remote(io_loop(), coroutine, application_loop.get())
    result_of(remote.finished).result()


class Copier:
    def __init__(self, source: Source, chunks: Chunks, in_caller: bool) -> None:
        kind = type(source).__name__
        require(_is_iterable(source) or callable(source), f"source must be iterable or a function, but is {kind}")
        self._source = source
        self._chunks = chunks
        self._in_caller = in_caller
        self._is_used = False
        self._on_tool: ToolListener | None = None
        self._approved_calls: Sequence[str] = ()

    @property
    def has_output(self) -> bool:
        return self._chunks.has_output

    @property
    def running_tools(self) -> int:
        return len(self._chunks.tools)

    async def copy(self, pipeline: Pipeline, on_tool: ToolListener | None, approved_calls: Sequence[str]) -> None:
        self._on_tool = on_tool
        self._approved_calls = approved_calls
        source = self._source
        is_async = inspect.iscoroutinefunction(source) or inspect.isasyncgenfunction(source)
        start = self._start_async if is_async or isinstance(source, AsyncIterable) else self._start
        self._is_used = True
        try:
            await call_back(start, pipeline, on_cancel=pipeline.seal, in_caller=self._in_caller)
        except Exception:
            # A source that fails by itself has reported the tools that it has run.
            if not pipeline.ended.is_set():
                self._chunks.tools.clear()
            raise
        self._chunks.tools.clear()
        if rest := self._chunks.rest():
            await pipeline.put(rest)
        self._chunks.require_finished()

    async def release(self) -> None:
        """Closes a source that was never read, because it may hold a connection to the model."""
        if not self._is_used and _is_iterable(self._source):
            self._is_used = True
            close = _close_async if isinstance(self._source, AsyncIterable) else _close
            try:
                await call_back(close, self._source, in_caller=self._in_caller)
            except Exception:  # noqa: BLE001
                log.exception("an unused source could not be closed")

    def _open(self, pipeline: Pipeline) -> object:
        if _is_iterable(self._source) or not callable(self._source):
            return self._source
        # The response may have ended while this call was waiting for its thread.
        pipeline.check()
        return self._source()

    async def _start_async(self, pipeline: Pipeline) -> None:
        await self._copy_async(self._open(pipeline), pipeline)

    def _start(self, pipeline: Pipeline) -> Coro[None] | None:
        """A plain function may turn out to return something asynchronous. The result then continues with it."""
        source = self._open(pipeline)
        if isinstance(source, AsyncIterable | Awaitable | AbstractAsyncContextManager):
            return self._copy_async(source, pipeline)
        self._copy_blocking(source, pipeline)
        return None

    async def _copy_async(self, source: object, pipeline: Pipeline) -> None:
        if inspect.isawaitable(source) and not isinstance(source, AsyncIterable):
            source = await source
        async with AsyncExitStack() as stack:
            if isinstance(source, AbstractAsyncContextManager) and not _is_iterable(source):
                source = await stack.enter_async_context(source)
            if not isinstance(source, AsyncIterable):
                return await in_thread(self._copy_blocking, source, pipeline)
            stack.push_async_callback(_close_async, source)
            self._chunks.tools.expect(self._approved_calls)
            count = 0
            async for chunk in source:
                results = self._chunks.observe(chunk)
                if results and self._on_tool:
                    await run_async(until(self._on_tool(results), pipeline.ended))
                self._chunks.tools.finish(results)
                if not (data := self._chunks.data_of(chunk)):
                    pipeline.check()
                elif not pipeline.try_put(data):
                    await pipeline.put(data)
                count += 1
                if count % _CHUNKS_PER_YIELD == 0:
                    await asyncio.sleep(0)

    def _copy_blocking(self, source: object, pipeline: Pipeline) -> None:
        with ExitStack() as stack:
            if isinstance(source, AbstractContextManager) and not _is_iterable(source):
                source = stack.enter_context(source)
            if not isinstance(source, Iterable):
                raise invalid(f"the source function must return an iterable, not {type(source).__name__}")
            stack.callback(_close, source)
            _require_chunks(source)
            self._chunks.tools.expect(self._approved_calls)
            for chunk in [source] if isinstance(source, str | bytes | bytearray) else source:
                results = self._chunks.observe(chunk)
                if results and self._on_tool:
                    _wait_for(until(self._on_tool(results), pipeline.ended))
                self._chunks.tools.finish(results)
                if data := self._chunks.data_of(chunk):
                    pipeline.put_blocking(data)
                else:
                    pipeline.check()
