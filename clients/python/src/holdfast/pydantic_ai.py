"""Answers the questions of a chat with an agent of Pydantic AI. No other module of the package imports that."""

# mypy: disable-error-code="import-not-found"

import json
import sys
from collections.abc import AsyncGenerator, AsyncIterable
from contextlib import aclosing
from typing import Any

from pydantic_ai import AgentRunResultEvent, DeferredToolResults, ToolDenied
from pydantic_ai.agent import AbstractAgent
from pydantic_ai.capabilities import Hooks, ReinjectSystemPrompt
from pydantic_ai.exceptions import UsageLimitExceeded
from pydantic_ai.messages import BinaryContent, ModelResponse
from pydantic_ai.ui.vercel_ai import VercelAIAdapter, VercelAIEventStream
from pydantic_ai.ui.vercel_ai.request_types import UIMessage

from ._chat_answering import QuestionContext
from ._chat_conversation import CONTINUE, note_of_file
from ._chat_layout import Decision
from ._chat_ui_messages import Part, ui_conversation_of
from ._errors import CutShort, require
from ._finish_reasons import failure_of_reason

__all__ = ["run_agent", "run_arguments_of"]

_SDK_VERSION = 7
# The models for tests report no finish reason.
_MOCK_PROVIDERS = (None, "function", "test")


def run_arguments_of(question: QuestionContext) -> dict[str, Any]:
    """The `user_prompt`, `message_history` and `deferred_tool_results` with which an agent answers the question."""
    require(isinstance(question, QuestionContext), "pass the second argument of generate as the question")
    conversation = ui_conversation_of(question.turns)
    messages = [message | {"parts": [*map(_loadable, message["parts"])]} for message in conversation.messages]
    history = VercelAIAdapter.load_messages([UIMessage.model_validate(message) for message in messages])
    approvals = {decision["toolCallId"]: _approval_of(decision) for decision in conversation.approvals}
    prompt = None
    if question.decisions is None:
        # The results of the previous answer's tools may share the request.
        prompt = history[-1].parts[-1].content
        history = VercelAIAdapter.load_messages([UIMessage.model_validate(message) for message in messages[:-1]])
    elif not approvals and (not history or isinstance(history[-1], ModelResponse)):
        # Some providers reject a conversation that ends with the text of the assistant.
        prompt = CONTINUE
    results = DeferredToolResults(approvals=approvals) if approvals else None
    return {"user_prompt": prompt, "message_history": history, "deferred_tool_results": results}


async def run_agent(
    agent: "AbstractAgent[Any, Any]", question: QuestionContext, **options: Any
) -> AsyncGenerator[dict[str, Any], None]:
    """Yields the agent's answer as chunks of a UI message stream, and raises unless the provider has finished.

    `options` are those of `agent.run_stream_events()`, such as `deps` or `model`.
    """
    arguments = run_arguments_of(question) | options
    run = _Run()
    hooks = Hooks(after_model_request=run.note_model)
    # An agent adds its system prompt only to an empty history.
    arguments["capabilities"] = [ReinjectSystemPrompt(), hooks, *(options.get("capabilities") or ())]
    async with agent.run_stream_events(**arguments) as events, aclosing(run.chunks_of(events)) as chunks:
        async for chunk in chunks:
            yield chunk
    if isinstance(run.failure, UsageLimitExceeded):
        raise CutShort("usage_limit") from run.failure
    if run.failure:
        raise run.failure


class _Run:
    def __init__(self) -> None:
        self.failure: Exception | None = None
        """Pydantic AI would turn it into a chunk, which shows its message to the page, and hides its status."""
        self._model: object = None

    async def note_model(self, _: object, /, *, request_context: Any, response: ModelResponse) -> ModelResponse:
        self._model = request_context.model
        return response

    async def chunks_of(self, events: AsyncIterable[Any]) -> AsyncGenerator[dict[str, Any], None]:
        has_step = False
        async with aclosing(VercelAIEventStream(sdk_version=_SDK_VERSION).transform_stream(self._watch(events))) as all:
            async for each in all:
                if each.type == "done" or (self.failure and each.type in ("error", "abort", "finish")):
                    continue
                has_step |= each.type == "start-step"
                # The page has an approved call already.
                if each.type == "tool-input-available" and not has_step:
                    continue
                yield json.loads(each.encode(_SDK_VERSION))

    async def _watch(self, events: AsyncIterable[Any]) -> AsyncGenerator[Any, None]:
        try:
            async for event in events:
                if isinstance(event, AgentRunResultEvent):
                    self.failure = _failure_of(event.result.response, self._model)
                yield event
        except Exception as error:
            self.failure = error
            raise


def _assumes_stop(model: Any, response: ModelResponse) -> bool:
    """Whether Pydantic AI reports `stop` for a stream that was truncated, as it does for Chat Completions."""
    if hasattr(model, "wrapped"):
        return _assumes_stop(model.wrapped, response)
    if hasattr(model, "models"):
        return any(_assumes_stop(fallback, response) for fallback in model.models)
    # Importing it would require OpenAI's SDK.
    openai = sys.modules.get("pydantic_ai.models.openai")
    if not openai or not isinstance(model, openai.OpenAIChatModel):
        return False
    # Snowflake sends no finish reason for some models.
    return bool(model.system == response.provider_name != "snowflake")


def _failure_of(response: ModelResponse, model: object) -> Exception | None:
    if not response.finish_reason and response.provider_name in _MOCK_PROVIDERS:
        return None
    # Pydantic AI maps some of the provider's failures to `stop`, and knows others that the table lacks.
    original = (response.provider_details or {}).get("finish_reason")
    if not original and response.finish_reason == "stop" and _assumes_stop(model, response):
        return failure_of_reason(None)
    failure = failure_of_reason(original or response.finish_reason)
    return failure or failure_of_reason(response.finish_reason or original)


def _approval_of(decision: Decision) -> Any:
    reason = decision.get("reason")
    return ToolDenied(reason) if reason and not decision["approved"] else decision["approved"]


def _loadable(part: Part) -> Part:
    """A broken file would fail all later turns, and a provider would read `s3:` or `gs:` with the server's account."""
    if part["type"] != "file" or part["url"].lower().startswith(("http://", "https://")):
        return part
    try:
        BinaryContent.from_data_uri(part["url"])
    except ValueError:
        return {"type": "text", "text": note_of_file(part)}
    return part
