"""The blocks of a manual page, grouped into scenes. docs/internals/runbooks.md describes the notation."""

import re
import textwrap
from dataclasses import dataclass, field

FENCE = re.compile(r"( *)```(\S*)(.*)")
COMMENT = re.compile(r" *<!-- (scene|test):(.*)-->")
# The rest of a reference page is generated from the code, and has tests of its own.
GENERATED = "<!-- generated"
OPTIONS = {"untested", "exit", "repeat", "background", "file", "varies", "unordered", "ctrl-c", "example"}


class PageError(Exception):
    """The page does not follow the notation."""


@dataclass
class Block:
    """A fenced block, or the commands in a comment. `start` and `end` are the indexes of its first and last line."""

    language: str
    text: str
    start: int
    end: int
    options: dict[str, str] = field(default_factory=dict)
    indent: str = ""


@dataclass
class Step:
    """Something that the reader or the test does, and the output that the page shows for it."""

    block: Block
    output: Block | None = None


@dataclass
class Scene:
    """Steps that run in order, on machines of their own. The first step sets the machines up."""

    heading: str
    steps: list[Step]


def blocks(page: str) -> list[Block]:
    """Returns the page's fenced blocks, test comments and headings, in order."""
    lines, found, index = page.partition(GENERATED)[0].split("\n"), [], 0
    while index < len(lines):
        if fence := FENCE.fullmatch(lines[index]):
            end = next((at for at in range(index + 1, len(lines)) if lines[at].strip() == "```"), None)
            if end is None:
                raise PageError(f"line {index + 1}: the block is not closed")
            options = {name: value for name, _, value in (word.partition("=") for word in fence[3].split())}
            if unknown := options.keys() - OPTIONS:
                raise PageError(f"line {index + 1}: unknown option {min(unknown)}")
            text = textwrap.dedent("".join(line + "\n" for line in lines[index + 1 : end]))
            found.append(Block(fence[2], text, index, end, options, fence[1]))
            index = end
        elif comment := COMMENT.fullmatch(lines[index]):
            found.append(Block(comment[1], comment[2].strip() + "\n", index, index))
        elif lines[index].startswith("#"):
            found.append(Block("heading", lines[index].lstrip("# "), index, index))
        index += 1
    return found


def scenes(page: str) -> list[Scene]:
    """Returns the page's scenes. Every shell block must be in one, unless it is marked `untested`."""
    found: list[Scene] = []
    heading, awaiting_output = "", None
    for block in blocks(page):
        previous, awaiting_output = awaiting_output, None
        if block.language == "heading":
            heading = block.text
        elif block.language == "scene":
            found.append(Scene(heading, [Step(block)]))
        elif "untested" in block.options or "example" in block.options:
            continue
        elif block.language in ("sh", "test") or "file" in block.options or "ctrl-c" in block.options:
            if not found:
                raise PageError(f"line {block.start + 1}: the block is in no scene")
            step = Step(block, block if "ctrl-c" in block.options else None)
            found[-1].steps.append(step)
            awaiting_output = step if block.language == "sh" and "file" not in block.options else None
        elif block.language == "text":
            if previous is None:
                raise PageError(f"line {block.start + 1}: no command prints this; mark it `example` if none should")
            previous.output = block
    return found


def with_outputs(page: str, outputs: list[tuple[Step, str]]) -> str:
    """Returns the page with these outputs in place of the ones that it shows."""
    lines = page.split("\n")
    for step, output in sorted(outputs, key=lambda pair: -pair[0].block.start):
        indent = step.block.indent
        body = [(indent + line).rstrip() for line in output.strip("\n").split("\n")]
        if step.output:
            lines[step.output.start + 1 : step.output.end] = body
        else:
            lines[step.block.end + 1 : step.block.end + 1] = ["", f"{indent}```text", *body, f"{indent}```"]
    return "\n".join(lines)
