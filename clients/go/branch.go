package althing

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"strings"
)

// Branch is a transaction's connection to one database. It has the query methods of sql.Tx, so it fits the interfaces that sqlc, GORM
// and others ask for. A statement that ends its transaction makes the commit fail. Use it from one goroutine at a time.
//
// Savepoints that are set and rolled back through ExecContext also undo the Put, Delete and Publish calls in between. The
// commit fails if such a rollback drops one of those calls, and leaves what another branch has written since the savepoint.
type Branch struct {
	tx         *Tx
	db         *sql.DB
	conn       *sql.Conn
	script     script
	isPrepared bool
	isBroken   bool
	// What the application may have left open. Open rows would keep the connection from closing.
	leftovers []func()
	uncounted *uncountedWrite
}

// script is the SQL that the coordinator supplies for a branch.
type script struct {
	Resource, Kind, Xid             string
	Begin, Check, Prepare, Rollback []string
}

var isolationLevels = map[sql.IsolationLevel]string{
	sql.LevelReadUncommitted: "READ UNCOMMITTED",
	sql.LevelReadCommitted:   "READ COMMITTED",
	sql.LevelRepeatableRead:  "REPEATABLE READ",
	sql.LevelSerializable:    "SERIALIZABLE",
}

// ExecContext is as in sql.Tx.
func (b *Branch) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	text := b.announce(ctx, query)
	result, err := b.conn.ExecContext(ctx, query, args...)
	if err == nil {
		b.tx.savepoints.observe(b, text)
	} else if text.mayWrite || len(text.savepoints) > 1 {
		// The statements before the one that failed have taken effect.
		b.tx.savepoints.loseTrack(b, text)
	}
	return result, err
}

// ExecLast runs the branch's last statement, prepares the branch and releases its connection. For a statement without arguments in
// PostgreSQL, outside any savepoint, that is one round trip. After an error, the transaction can only be rolled back.
func (b *Branch) ExecLast(ctx context.Context, query string, args ...any) error {
	if err := b.tx.usable(); err != nil {
		return err
	}
	b.closeLeftovers()
	var err error
	if b.script.isPostgres() && len(args) == 0 && !b.isPrepared && !b.tx.savepoints.isAnyOpen() && parseSQL(query, true).savepoints == nil {
		// The line break ends a comment.
		err = b.prepare(ctx, query+"\n")
	} else if _, err = b.ExecContext(ctx, query, args...); err == nil {
		err = b.prepare(ctx)
	}
	if err != nil {
		b.tx.failure = b.tx.scriptFailed(b.script.Resource, err)
	}
	return b.tx.failure
}

// QueryContext is as in sql.Tx. Close the rows before the commit.
func (b *Branch) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	// A later statement of the text may yet fail while the rows are read.
	b.tx.savepoints.loseTrack(b, b.announce(ctx, query))
	rows, err := b.conn.QueryContext(ctx, query, args...)
	if err == nil {
		b.leftovers = append(b.leftovers, func() { _ = rows.Close() })
	}
	return rows, err
}

// QueryRowContext is as in sql.Tx.
func (b *Branch) QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row {
	b.tx.savepoints.loseTrack(b, b.announce(ctx, query))
	row := b.conn.QueryRowContext(ctx, query, args...)
	// Scan is the only way to close a row.
	b.leftovers = append(b.leftovers, func() { _ = row.Scan() })
	return row
}

// PrepareContext is as in sql.Tx: the statement is closed when the transaction ends. This package cannot see it run, so from now
// on the branch counts as writing inside every savepoint of another branch. The statements of savepoints are refused.
func (b *Branch) PrepareContext(ctx context.Context, query string) (*sql.Stmt, error) {
	if parseSQL(query, b.script.isPostgres()).savepoints != nil {
		return nil, errors.New("althing: a prepared statement cannot set, release or roll back to a savepoint; use ExecContext")
	}
	statement, err := b.conn.PrepareContext(ctx, query)
	if err == nil {
		b.tx.savepoints.addStmt(b)
		b.leftovers = append(b.leftovers, func() { _ = statement.Close() })
	}
	return statement, err
}

func beginBranch(ctx context.Context, db *sql.DB, script script, options *sql.TxOptions) (*Branch, error) {
	statements, err := script.beginWith(options)
	if err != nil {
		return nil, err
	}
	// As in database/sql, a pooled connection that has broken is replaced.
	for tries := db.Stats().Idle + 1; ; tries-- {
		conn, err := db.Conn(ctx)
		if err != nil {
			return nil, err
		}
		branch := &Branch{db: db, conn: conn, script: script}
		if err = branch.run(ctx, statements); err == nil {
			return branch, nil
		}
		branch.discard()
		if tries == 1 || !errors.Is(err, driver.ErrBadConn) {
			return nil, err
		}
	}
}

func (s script) beginWith(options *sql.TxOptions) ([]string, error) {
	if options == nil || *options == (sql.TxOptions{}) {
		return s.Begin, nil
	}
	level, isKnown := isolationLevels[options.Isolation]
	if !isKnown || options.ReadOnly {
		return nil, errors.New("a branch takes one of SQL's four isolation levels, and cannot be read-only")
	}
	set := []string{"SET TRANSACTION ISOLATION LEVEL " + level}
	if s.isPostgres() {
		return append(s.Begin, set...), nil
	}
	return append(set, s.Begin...), nil
}

func (s script) isPostgres() bool {
	return s.Kind == "postgresql"
}

// prepare runs the statements of first before those of the script.
func (b *Branch) prepare(ctx context.Context, first ...string) error {
	if b.isPrepared {
		return nil
	}
	b.endStatements(ctx)
	if err := b.run(ctx, append(append(first, b.script.Check...), b.script.Prepare...)); err != nil {
		return err
	}
	b.isPrepared = true
	// A later statement would commit by itself.
	_ = b.conn.Close()
	return nil
}

// endStatements settles what the branch has written, once the application has sent its last statement.
func (b *Branch) endStatements(ctx context.Context) {
	b.closeLeftovers()
	b.resolveWrite(ctx)
	b.tx.savepoints.endStmts(b)
}

// close rolls back what is not prepared. A connection that fails here is discarded, which has the same effect.
func (b *Branch) close() {
	if b.isPrepared {
		return
	}
	b.closeLeftovers()
	ctx, cancel := cleanupContext()
	defer cancel()
	var err error
	// All but the last may fail.
	for _, statement := range b.script.Rollback {
		_, err = b.conn.ExecContext(ctx, statement)
	}
	if err != nil {
		b.discard()
		return
	}
	_ = b.conn.Close()
}

func (b *Branch) closeLeftovers() {
	for _, closeIt := range b.leftovers {
		closeIt()
	}
	b.leftovers = nil
}

func (b *Branch) discard() {
	b.isBroken = true
	_ = b.conn.Raw(func(any) error { return driver.ErrBadConn })
}

func (b *Branch) run(ctx context.Context, statements []string) error {
	// MySQL's drivers take one statement at a time, unless they are told otherwise.
	if b.script.isPostgres() {
		statements = []string{strings.Join(statements, "; ")}
	}
	for _, statement := range statements {
		if _, err := b.conn.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}
