"""Keeps Alembic's autogenerate from dropping Althing's table, which no application's metadata describes.

Alembic 1.18 and later load this module by its entry point. Earlier releases need an `env.py` that imports `althing`.
"""

import logging
import sys
from typing import Any

log = logging.getLogger("alembic.autogenerate.althing")


def setup(plugin: Any) -> None:
    """Alembic's hook for plugins."""
    from alembic.util import DispatchPriority

    plugin.add_autogenerate_comparator(keep_marker_table, "autogenerate", priority=DispatchPriority.LAST)


def setup_without_plugins() -> None:
    """For an Alembic before 1.18, if that is running. It calls its comparators in the order of their registration."""
    compare = sys.modules.get("alembic.autogenerate.compare")
    if compare and "alembic.runtime.plugins" not in sys.modules and hasattr(compare, "comparators"):
        compare.comparators.dispatch_for("schema")(keep_marker_table)


def keep_marker_table(_context: Any, upgrade: Any, *_: Any) -> None:
    from alembic.operations.ops import DropTableOp

    for operation in list(upgrade.ops):
        if isinstance(operation, DropTableOp) and is_marker_table(operation.schema, operation.table_name):
            log.info("Keeping the table %r, which belongs to Althing", operation.table_name)
            upgrade.ops.remove(operation)


def is_marker_table(schema: str | None, name: str) -> bool:
    return name == "althing_branches" or (schema, name) == ("althing", "branches")
