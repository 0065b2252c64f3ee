"""Extracts the finish reasons that the installed SDKs declare."""

import ast
import re
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

# A field or a type, and its union of literals.
NAME = r"(?:finish_reason\??|\w*(?:Stop|Finish)Reason(?:: TypeAlias)?)"
IN_PYTHON = r" ?[:=] (?:Optional\[\s*)?Literal\[([^\]]*)\]"
IN_TYPESCRIPT = r" ?[:=] ((?:'[^']*'(?: \| )?)+)"
# The reason of an incomplete response in OpenAI's Responses API.
INCOMPLETE = r"(?s:(?:class|interface) IncompleteDetails\b.*?\n +reason\??)"


def directory_of(package: str) -> Path:
    spec = find_spec(package)
    assert spec and spec.origin, f"{package} is not installed"
    return Path(spec.origin).parent


def literals(pattern: str, directory: Path, glob: str) -> set[str]:
    files = [path.read_text() for path in directory.glob(glob)]
    return {name for text in files for union in re.findall(pattern, text) for name in re.findall(r"\w[\w-]*", union)}


def mapped_reasons(path: Path) -> Iterator[str]:
    """The keys with which Pydantic AI translates the reasons of a provider, such as Gemini, Bedrock or Mistral."""
    text = path.read_text()
    for statement in ast.parse(text).body if "FINISH_REASON_MAP" in text else []:
        match statement:
            case ast.AnnAssign(ast.Name(name), value=ast.Dict(keys)) if name.endswith("FINISH_REASON_MAP"):
                for key in keys:
                    match key:
                        case ast.Constant(str(reason)) | ast.Attribute(ast.Attribute(attr=reason), "value"):
                            yield reason


def declared_reasons() -> dict[str, set[str]]:
    """By declaration. Run it beside node_modules."""
    openai = directory_of("openai") / "types"
    pydantic_ai = directory_of("pydantic_ai")
    npm = Path("node_modules")
    return {
        "openai": literals(NAME + IN_PYTHON, openai, "**/*completion*.py"),
        "openai, Responses": literals(INCOMPLETE + IN_PYTHON, openai, "responses/response.py"),
        "anthropic": literals(NAME + IN_PYTHON, directory_of("anthropic"), "types/**/*stop_reason.py"),
        "pydantic-ai": literals(NAME + IN_PYTHON, pydantic_ai, "messages.py"),
        "pydantic-ai, providers": {
            name for path in pydantic_ai.glob("models/**/*.py") for name in mapped_reasons(path)
        },
        "npm openai": literals(NAME + IN_TYPESCRIPT, npm, "openai/resources/**/completions.d.ts"),
        "npm openai, Responses": literals(INCOMPLETE + IN_TYPESCRIPT, npm, "openai/resources/responses/responses.d.ts"),
        "npm anthropic": literals(NAME + IN_TYPESCRIPT, npm, "@anthropic-ai/sdk/resources/**/messages.d.ts"),
        "npm ai": literals(NAME + IN_TYPESCRIPT, npm, "ai*/dist/index.d.ts"),
        "npm ai, version 5": literals(NAME + IN_TYPESCRIPT, npm, "@ai-sdk/provider/dist/index.d.ts"),
    }
