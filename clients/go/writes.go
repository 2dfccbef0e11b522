package althing

import (
	"context"
	"database/sql"
	"regexp"
)

// A statement's text can prove a write, but never a read: it may call a function. The database is asked about every other statement.
var certainWrite = regexp.MustCompile(`(?i)^(?:INSERT|UPDATE|DELETE|REPLACE|MERGE|TRUNCATE)\b`)

// These queries return counters that rise with each write of the open transaction, also inside procedures, functions and triggers.
const (
	postgresWriteCounts = `SELECT 'rows', sum(n_tup_ins + n_tup_upd + n_tup_del) FROM pg_catalog.pg_stat_xact_all_tables
		WHERE current_setting('track_counts')::bool`
	mysqlWriteCounts = `SHOW SESSION STATUS WHERE Variable_name IN ('Com_insert', 'Com_insert_select', 'Com_update', 'Com_update_multi',
		'Com_delete', 'Com_delete_multi', 'Com_replace', 'Com_replace_select', 'Com_load')`
)

// sqlWrite is a statement that may have written while another branch had a savepoint. If a rollback there drops operations, the
// statement's rows may belong to them. The transaction then aborts, unless this branch rolls the statement back too.
type sqlWrite struct {
	branch *Branch
	// It came after the savepoints up to this tick.
	tick int
	// The branch whose rollback has dropped the operations around it.
	partedBy *Branch
}

// uncountedWrite is a branch's last statement, until a second count shows whether it has written. That count has to wait for the
// branch's next use, because the statement's rows may still be open.
type uncountedWrite struct {
	write       *sqlWrite
	countBefore int64
}

// announce is called before each text. It asks the database only about a statement inside another branch's savepoint.
func (b *Branch) announce(ctx context.Context, query string) sqlText {
	text := parseSQL(query, b.script.isPostgres())
	count := b.resolveWrite(ctx)
	if !text.mayWrite {
		return text
	}
	write := b.tx.savepoints.addWrite(b)
	if write == nil || text.doesWrite {
		return text
	}
	if !count.Valid {
		count = b.countWrites(ctx)
	}
	if count.Valid {
		b.uncounted = &uncountedWrite{write, count.Int64}
	}
	return text
}

// resolveWrite clears the branch's last statement if it has only read. It returns the count, if it has taken one.
func (b *Branch) resolveWrite(ctx context.Context) sql.NullInt64 {
	last := b.uncounted
	if last == nil {
		return sql.NullInt64{}
	}
	b.uncounted = nil
	count := b.countWrites(ctx)
	if count.Valid && count.Int64 == last.countBefore {
		b.tx.savepoints.removeWrite(last.write)
	}
	return count
}

// countWrites returns null if the database does not tell, and the statement then counts as a write. The application's own statement,
// or the commit, reports what is wrong with the connection.
func (b *Branch) countWrites(ctx context.Context) (total sql.NullInt64) {
	query := mysqlWriteCounts
	if b.script.isPostgres() {
		query = postgresWriteCounts
	}
	rows, err := b.conn.QueryContext(ctx, query)
	if err != nil {
		return sql.NullInt64{}
	}
	defer rows.Close()
	for rows.Next() {
		var name string
		var count int64
		if rows.Scan(&name, &count) != nil {
			return sql.NullInt64{}
		}
		total = sql.NullInt64{Int64: total.Int64 + count, Valid: true}
	}
	if rows.Err() != nil {
		return sql.NullInt64{}
	}
	return total
}

// addWrite returns nil if no rollback could depend on the statement.
func (s *savepoints) addWrite(branch *Branch) *sqlWrite {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.addWriteLocked(branch)
}

func (s *savepoints) addWriteLocked(branch *Branch) *sqlWrite {
	isInForeignSavepoint := false
	for _, open := range s.open {
		isInForeignSavepoint = isInForeignSavepoint || open.branch != branch
	}
	if !isInForeignSavepoint {
		return nil
	}
	for _, earlier := range s.writes {
		// With no savepoint between them, every rollback treats the two alike.
		if earlier.branch == branch && earlier.tick == s.tick {
			return nil
		}
	}
	write := &sqlWrite{branch: branch, tick: s.tick}
	s.writes = append(s.writes, write)
	return write
}

func (s *savepoints) removeWrite(write *sqlWrite) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.writes = without(s.writes, func(it *sqlWrite) bool { return it == write })
}

// addStmt notes that the branch may write at any time from now on.
func (s *savepoints) addStmt(branch *Branch) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.withStmts = append(without(s.withStmts, func(it *Branch) bool { return it == branch }), branch)
}

// endStmts notes that the branch's statements are closed. They may have written until now.
func (s *savepoints) endStmts(branch *Branch) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	others := without(s.withStmts, func(it *Branch) bool { return it == branch })
	if len(others) < len(s.withStmts) {
		s.addWriteLocked(branch)
	}
	s.withStmts = others
}

// undoWrites is called for a rollback to target, before the operations are dropped.
func (s *savepoints) undoWrites(target savepoint) {
	s.writes = without(s.writes, func(it *sqlWrite) bool { return it.branch == target.branch && it.tick >= target.tick })
	if len(s.held) == target.held {
		return
	}
	for _, write := range s.writes {
		if write.tick >= target.tick {
			write.partedBy = target.branch
		}
	}
	// Such a branch cannot be counted here: its rows may be open, or another goroutine may be using it.
	for _, branch := range s.withStmts {
		if branch != target.branch {
			s.writes = append(s.writes, &sqlWrite{branch, s.tickAround(branch, target.held), target.branch})
		}
	}
}

// tickAround finds the branch's innermost savepoint that spans the held operations from this index on. It returns 0 if there is none.
func (s *savepoints) tickAround(branch *Branch, index int) (tick int) {
	for _, open := range s.open {
		if open.branch == branch && open.held <= index {
			tick = open.tick
		}
	}
	return tick
}

func without[T any](items []T, isUnwanted func(T) bool) (rest []T) {
	for _, item := range items {
		if !isUnwanted(item) {
			rest = append(rest, item)
		}
	}
	return rest
}
