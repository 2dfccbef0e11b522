"""Splits SQL text into its statements, as the database does with its default settings."""

import re

_POSTGRES_TOKEN = re.compile(
    r"""(?P<comment>--[^\n\r]*) | (?P<nests>/\*) | ;
    | (?<![\w$])[Ee]'(?:[^'\\]|\\.|'')*+' | '[^']*+' | "[^"]*+" | (?<![\w$])(?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?P=tag)""",
    re.VERBOSE | re.DOTALL,
)
# MySQL runs what stands between `/*!` and `*/`, so only those marks are dropped.
_MYSQL_TOKEN = re.compile(
    r"""(?P<comment>(?:\#|--(?=\s|$))[^\n]* | /\*M?!\d* | /\*.*?\*/ | \*/(?!\*)) | ;
    | '(?:[^'\\]|\\.)*+' | "(?:[^"\\]|\\.)*+" | `[^`]*+`""",
    re.VERBOSE | re.DOTALL,
)
_COMMENT_MARK = re.compile(r"/\*|\*/")


def statements_of(text: object, is_postgres: bool) -> list[str]:
    """Each comment becomes a space. A query that a driver has composed of objects has no text, and gives nothing."""
    if isinstance(text, bytes):
        text = text.decode(errors="replace")
    if not isinstance(text, str):
        return []
    if not any(mark in text for mark in (";", "--", "/*", "#")):
        return [text.strip()]
    tokens = _POSTGRES_TOKEN if is_postgres else _MYSQL_TOKEN
    statements: list[list[str]] = [[]]
    position = 0
    while token := tokens.search(text, position):
        statements[-1].append(text[position : token.start()])
        position = _end_of_comment(text, token.start()) if token.lastgroup == "nests" else token.end()
        if token[0] == ";":
            statements.append([])
        else:
            statements[-1].append(" " if token.lastgroup in ("comment", "nests") else token[0])
    statements[-1].append(text[position:])
    return [statement for pieces in statements if (statement := "".join(pieces).strip())]


def _end_of_comment(text: str, start: int) -> int:
    depth = 0
    for mark in _COMMENT_MARK.finditer(text, start):
        depth += 1 if mark[0] == "/*" else -1
        if depth == 0:
            return mark.end()
    return len(text)
