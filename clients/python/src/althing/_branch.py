"""A branch of a transaction on a SQLAlchemy connection. The coordinator supplies the SQL."""

from contextlib import closing, suppress
from functools import cached_property
from importlib import import_module
from typing import Any, Never

from sqlalchemy import Connection, Engine, event
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import Session, SessionTransaction

from ._errors import Aborted, Error
from ._guard import ENLISTED
from ._savepoints import Savepoints
from ._script import Parameters, begin_statements, prepare_statements, with_prepare
from ._writes import count_writes, rows_of


class _HeldListeners:
    """Stands in for a session's listeners of one event. They can be added and removed, but SQLAlchemy cannot call them."""

    def __init__(self, listeners: Any) -> None:
        self.listeners = listeners

    def __call__(self, _: Session) -> None:
        pass

    def __getattr__(self, name: str) -> Any:
        return getattr(self.listeners, name)


class BranchSession(Session):
    """Never drops pending changes while the transaction can still commit, since the other branches keep theirs."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection, join_transaction_mode="rollback_only", expire_on_commit=False)
        self.branch_connection = connection
        # The session's own commit only flushes, so `after_commit` waits for the real one.
        dispatch: Any = self.dispatch
        self.after_commit_listeners = dispatch.after_commit.for_modify(dispatch)
        dispatch.after_commit = _HeldListeners(self.after_commit_listeners)

    def __exit__(self, type_: object, value: object, traceback: object) -> None:
        if type_ is not None:
            self.rollback()
        self.close()

    def begin(self, nested: bool = False) -> SessionTransaction:
        transaction = super().begin(nested)
        if nested:
            # SQLAlchemy would set the savepoint only with the next statement, which may come after a `publish`.
            self.connection()
        return transaction

    def rollback(self) -> None:
        super().rollback()
        self.branch_connection.rollback()

    def close(self) -> None:
        """Only flushes. Its objects stay attached until the end of the transaction."""
        self.flush()

    def reset(self) -> None:
        self.close()


@event.listens_for(BranchSession, "after_soft_rollback")
def _roll_back_branch(session: BranchSession, ended: SessionTransaction) -> None:
    """A failed `with session.begin()` that has sent nothing yet would leave the connection alone."""
    if ended.parent is None:
        session.branch_connection.rollback()


class Branch:
    def __init__(self, engine: Engine, script: dict[str, Any], savepoints: Savepoints) -> None:
        self._script = script
        self._savepoints = savepoints
        self.resource: str = script["resource"]
        self.is_postgres = script["kind"] == "postgresql"
        # Whether the driver can send several statements at once.
        self._joins = engine.dialect.driver in ("psycopg", "psycopg2")
        self.vote: dict[str, str] = {}
        if engine.dialect.name not in (["postgresql"] if self.is_postgres else ["mysql", "mariadb"]):
            raise Error(f"resource {script['resource']} is {script['kind']}, but the engine is for {engine.dialect.name}")
        self.connection = engine.connect()
        ENLISTED.add(self.connection)
        try:
            self._begin()
        except BaseException:
            self.connection.invalidate()
            self.connection.close()
            raise

    @cached_property
    def session(self) -> BranchSession:
        return BranchSession(self.connection)

    def flush(self) -> None:
        if not self._transaction.is_active or self.connection.invalidated:
            raise Aborted(f"the branch in {self.resource} was rolled back inside the block")
        if "session" in vars(self):
            self.session.commit()

    def execute_last(self, statement: str, parameters: Parameters | None) -> None:
        self.flush()
        if self._joins:
            self._run([with_prepare(statement if parameters is None else self._bind(statement, parameters), self._script)])
            self._prepared("")
        else:
            self.connection.exec_driver_sql(statement, parameters, {"no_parameters": parameters is None}).close()
            self.prepare()

    def prepare(self) -> None:
        if not self.vote:
            self._prepared(self._run(prepare_statements(self._script, joined=self._joins)))

    def close(self) -> None:
        """Rolls back what is not prepared. A connection that fails here is discarded, which has the same effect."""
        with suppress(Exception), closing(self.connection):
            try:
                if "session" in vars(self):
                    Session.close(self.session)
                if self.vote and not self.is_postgres:
                    self._skip_rollbacks()
                self.connection.rollback()
            except BaseException:
                self.connection.invalidate()
                raise

    def committed(self) -> None:
        if "session" in vars(self):
            self.session.after_commit_listeners(self.session)

    def may_be_disconnect(self, error: BaseException) -> bool:
        return isinstance(error, DBAPIError) and error.connection_invalidated

    def count_writes(self) -> int | None:
        return count_writes(lambda query: rows_of(self.connection.connection, query), self.is_postgres)

    def unflushed(self) -> list[object]:
        return [*self.session.new, *self.session.dirty, *self.session.deleted] if "session" in vars(self) else []

    def _begin(self) -> None:
        self._transaction = self.connection.begin()
        if self.is_postgres and getattr(self.connection.connection.dbapi_connection, "autocommit", False):
            raise Error("an engine with isolation_level=AUTOCOMMIT cannot take part in a transaction")
        self._run(begin_statements(self._script, joined=self._joins))
        self._savepoints.add(self)
        event.listen(self.connection, "before_cursor_execute", self._announce)
        event.listen(self.connection, "after_cursor_execute", self._observe)
        event.listen(self.connection, "commit", _refuse_commit)
        event.listen(self.connection, "rollback", self._roll_back)
        event.listen(self.connection, "begin", _refuse_begin)

    def _skip_rollbacks(self) -> None:
        """A prepared branch has left its connection, but MySQL's drivers would send ROLLBACK, twice. The proxy ends with this checkout."""
        proxy: Any = self.connection.connection
        proxy.rollback = lambda: None

    def _prepared(self, text: str) -> None:
        self.vote = {self._script["xid"]: text}
        event.remove(self.connection, "rollback", self._roll_back)
        event.listen(self.connection, "before_cursor_execute", self._refuse_statement)

    def _refuse_statement(self, *_: object) -> Never:
        self._savepoints.failure = Aborted(f"the branch in {self.resource} has had its last statement")
        raise self._savepoints.failure

    def _bind(self, statement: str, parameters: Parameters) -> str:
        """Lets the driver quote the parameters, since PostgreSQL binds none in a query of several statements."""
        connection: Any = self.connection.connection.driver_connection
        driver: Any = import_module(self.connection.dialect.driver)
        if driver.__name__ == "psycopg2":
            return str(connection.cursor().mogrify(statement, parameters), driver.extensions.encodings[connection.encoding])
        cursor = driver.AsyncClientCursor if self.connection.dialect.is_async else driver.ClientCursor
        return str(cursor(connection).mogrify(statement, parameters))

    def _run(self, statements: list[str]) -> str:
        """Returns the last text that the driver shows as a result."""
        text = ""
        for statement in statements:
            with self.connection.exec_driver_sql(statement, execution_options={"no_parameters": True}) as result:
                if result.returns_rows and isinstance(value := result.scalar(), str):
                    text = value
        return text

    def _announce(self, _connection: Connection, _cursor: object, statement: str, *_: object) -> None:
        if not self.vote:
            self._savepoints.announce(self, statement)

    def _observe(self, _connection: Connection, _cursor: object, statement: str, *_: object) -> None:
        self._savepoints.observe(self, statement)

    def _roll_back(self, connection: Connection) -> None:
        """Runs before the driver's own ROLLBACK, which MySQL refuses in an XA transaction. That one reports what fails here."""
        if connection.invalidated:
            return
        for statement in self._script["rollback"]:
            with suppress(Exception), closing(connection.connection.cursor()) as cursor:
                cursor.execute(statement)


def _refuse_commit(connection: Connection) -> Never:
    # SQLAlchemy takes the transaction for ended, and would return the connection to its pool without a rollback.
    connection.invalidate()
    raise Aborted("a branch cannot commit alone; the transaction commits at the end of its block")


def _refuse_begin(_: Connection) -> Never:
    raise Aborted("the branch has been rolled back")
