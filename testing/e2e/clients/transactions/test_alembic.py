"""Alembic's autogenerate, in a project that says nothing about Althing."""

import subprocess
import sys
from pathlib import Path

from support import PG, Database

AUTOGENERATE = """
import sys
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from sqlalchemy import MetaData, create_engine

with create_engine(sys.argv[1]).connect() as connection:
    context = MigrationContext.configure(connection, opts={"include_schemas": sys.argv[2] == "True"})
    for change in compare_metadata(context, MetaData()):
        if change[0] == "remove_table":
            print(change[1].name)
"""


def test_autogenerate_drops_a_table_without_a_model_but_not_the_marker_table(db: Database, tmp_path: Path) -> None:
    table = db.table("n int")
    url = db.engine.url.render_as_string(hide_password=False)
    command = [sys.executable, "-c", AUTOGENERATE, url, str(db is PG)]
    dropped = set(subprocess.run(command, cwd=tmp_path, text=True, capture_output=True, check=True).stdout.split())
    assert table in dropped
    assert not dropped & {"branches", "althing_branches"}
