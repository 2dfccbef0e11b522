package main

import (
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"

	"althing"
)

// order is a transaction that writes a row and a key of the same name. Keys are held and dropped as messages are.
type order struct {
	tx   *althing.Tx
	name string
	// The branch that has the row, and the branch in the other database.
	home, other *althing.Branch
}

type ending int

const (
	kept ending = iota
	undone
	aborted
)

func TestARollbackThatWouldPartARowOfAnotherDatabaseFromItsKeyAborts(t *testing.T) {
	for name, write := range map[string]func(order){
		"exec":        func(o order) { exec(o.home, o.insert()) },
		"disguised":   func(o order) { exec(o.home, o.disguisedInsert()) },
		"then a read": func(o order) { exec(o.home, o.disguisedInsert(), "SELECT 1") },
		"query":       func(o order) { must(o.home.QueryContext(ctx, o.disguisedInsert())) },
		"row":         func(o order) { o.home.QueryRowContext(ctx, o.disguisedInsert()) },
		"last":        func(o order) { must(0, o.home.ExecLast(ctx, o.disguisedInsert())) },
		"too late":    func(o order) { exec(o.home, o.insert(), "SAVEPOINT b", "ROLLBACK TO b") },
	} {
		inEachDatabase(t, name, aborted, func(o order) {
			exec(o.other, "SAVEPOINT a")
			write(o)
			o.put()
			exec(o.other, "ROLLBACK TO a")
		})
	}
	for _, isLast := range []bool{false, true} {
		inEachDatabase(t, fmt.Sprint("prepared ", isLast), aborted, func(o order) {
			insert := must(o.home.PrepareContext(ctx, o.insert()))
			exec(o.other, "SAVEPOINT a")
			must(insert.Exec())
			if isLast {
				must(0, o.home.ExecLast(ctx, "SELECT 1"))
			}
			o.put()
			exec(o.other, "ROLLBACK TO a")
		})
	}
}

func TestARollbackThatPartsNothingCommits(t *testing.T) {
	for name, read := range map[string]func(order){
		"open rows": func(o order) { must(o.home.QueryContext(ctx, "SELECT 1")) },
		"two reads": func(o order) { exec(o.home, "SELECT 1", "SELECT id FROM marks WHERE id = '"+o.name+"' FOR UPDATE") },
		"last read": func(o order) { must(0, o.home.ExecLast(ctx, "SELECT 1")) },
	} {
		inEachDatabase(t, name, kept, func(o order) {
			o.place()
			exec(o.other, "SAVEPOINT a")
			read(o)
			must(0, o.tx.Delete(ctx, o.name))
			exec(o.other, "ROLLBACK TO a")
		})
	}
	inEachDatabase(t, "nothing dropped", kept, func(o order) {
		o.put()
		exec(o.other, "SAVEPOINT a")
		exec(o.home, o.insert())
		exec(o.other, "ROLLBACK TO a")
	})
	inEachDatabase(t, "ended before", kept, func(o order) {
		must(must(o.home.PrepareContext(ctx, o.insert())).Exec())
		o.put()
		must(0, o.home.ExecLast(ctx, "SELECT 1"))
		exec(o.other, "SAVEPOINT a")
		must(0, o.tx.Delete(ctx, o.name))
		exec(o.other, "ROLLBACK TO a")
	})
	for _, turns := range [][4]int{{0, 1, 0, 1}, {0, 1, 1, 0}, {1, 0, 0, 1}, {1, 0, 1, 0}} {
		for _, isPrepared := range []bool{false, true} {
			inEachDatabase(t, fmt.Sprint("in both ", turns, isPrepared), undone, func(o order) {
				branches := []*althing.Branch{o.home, o.other}
				exec(branches[turns[0]], "SAVEPOINT a")
				exec(branches[turns[1]], "SAVEPOINT a")
				if isPrepared {
					must(must(o.home.PrepareContext(ctx, o.insert())).Exec())
				} else {
					exec(o.home, o.disguisedInsert())
				}
				o.put()
				exec(branches[turns[2]], "ROLLBACK TO a")
				exec(branches[turns[3]], "ROLLBACK TO a")
			})
		}
	}
}

func TestASavepointIsFollowedHoweverItIsSpelled(t *testing.T) {
	for number, it := range []struct {
		resource, before, after string
		ending                  ending
	}{
		{"pg", "SAVEPOINT a", "/* /* */ */ ROLLBACK TO a", undone},
		{"pg", "SELECT 1; SAVEPOINT a", "SELECT 1 # 2; ROLLBACK TO a;", undone},
		{"pg", `SAVEPOINT"a;""b"`, "-- c\r;ROLLBACK TO\"a;\"\"b\"", undone},
		{"pg", "SAVEPOINT savepoint", `SELECT '\', 1 AS a$x$, name'\'; ROLLBACK TO savepoint`, undone},
		{"pg", `SAVEPOINT "A"`, `SAVEPOINT a; ROLLBACK TO "A"`, undone},
		{"pg", "SAVEPOINT a", `SELECT '; ROLLBACK TO a;', $x$; ROLLBACK TO a;$x$, E'''\'; ROLLBACK TO a;' -- ; ROLLBACK TO a`, kept},
		{"maria", "/*! SAVEPOINT a */", "/* /* */ /*!50000 ROLLBACK TO `A` */", undone},
		{"maria", "SAVEPOINT a", "DO 1--1; ROLLBACK TO a -- c", undone},
		{"maria", "SAVEPOINT a", `DO '\'; ROLLBACK TO a;', "\"; ROLLBACK TO a;" # ; ROLLBACK TO a`, kept},
	} {
		inDatabase(t, it.resource, fmt.Sprint(number), it.ending, func(o order) {
			exec(o.home, it.before)
			o.place()
			exec(o.home, it.after)
		})
	}
	inEachDatabase(t, "last", undone, func(o order) {
		exec(o.home, "SAVEPOINT a")
		o.place()
		must(0, o.home.ExecLast(ctx, "SELECT 1; ROLLBACK TO a"))
	})
}

func TestARollbackThatCannotBeFollowedAborts(t *testing.T) {
	for name, rollBack := range map[string]func(order){
		"query": func(o order) { must(o.home.QueryContext(ctx, "ROLLBACK TO a")) },
		"row":   func(o order) { o.home.QueryRowContext(ctx, "ROLLBACK TO a") },
		"failed text": func(o order) {
			_, _ = o.home.ExecContext(ctx, "ROLLBACK TO a; INSERT INTO nowhere VALUES (1)")
		},
		"same name": func(o order) {
			_, _ = o.home.ExecContext(ctx, "SAVEPOINT a; INSERT INTO nowhere VALUES (1)")
			exec(o.home, "ROLLBACK TO a")
		},
	} {
		inEachDatabase(t, name, aborted, func(o order) {
			exec(o.home, "SAVEPOINT a")
			o.place()
			rollBack(o)
		})
	}
}

func TestAStatementOfSavepointsCannotBePrepared(t *testing.T) {
	inEachDatabase(t, "refused", kept, func(o order) {
		exec(o.home, "SAVEPOINT a")
		o.place()
		if rollBack, err := o.home.PrepareContext(ctx, "ROLLBACK TO a"); err == nil {
			must(rollBack.Exec())
		}
	})
}

func inEachDatabase(t *testing.T, name string, expected ending, work func(order)) {
	inDatabase(t, "maria", name, expected, work)
	inDatabase(t, "pg", name, expected, work)
}

var orderCount int

func inDatabase(t *testing.T, resource, name string, expected ending, work func(order)) {
	t.Run(resource+" "+name, func(t *testing.T) {
		client, databases := setUp(t)
		maria := must(url.Parse(os.Getenv("URL_MARIA")))
		databases[0].Close()
		databases[0].DB = must(sql.Open("mysql", fmt.Sprintf("%s@tcp(%s)%s?multiStatements=true", maria.User, maria.Host, maria.Path)))
		home, other := databases[0], databases[1]
		if home.resource != resource {
			home, other = other, home
		}
		orderCount++
		key := fmt.Sprint("go-order-", resource, "-", orderCount)
		err := client.Transact(ctx, althing.TxOptions{}, func(tx *althing.Tx) error {
			work(order{tx, key, must(tx.Enlist(ctx, home.resource, home.DB, nil)), must(tx.Enlist(ctx, other.resource, other.DB, nil))})
			return nil
		})
		var abort *althing.AbortedError
		isRefused := errors.As(err, &abort) && !abort.Retryable() && strings.Contains(err.Error(), "savepoint")
		check(t, (expected == aborted && isRefused) || (expected != aborted && err == nil), "the commit returned ", err)
		expectMarks(t, []database{home}, key, map[ending]int{kept: 1}[expected])
		tx := must(client.Begin(ctx, althing.TxOptions{}))
		defer tx.Rollback()
		_, exists, err := tx.Get(ctx, key)
		check(t, err == nil && exists == (expected == kept), "the key exists: ", exists, err)
	})
}

func exec(branch *althing.Branch, statements ...string) {
	for _, statement := range statements {
		must(branch.ExecContext(ctx, statement))
	}
}

func (o order) insert() string {
	return fmt.Sprintf("INSERT INTO marks VALUES ('%s')", o.name)
}

// disguisedInsert does not start with INSERT, so only the database can tell that it writes.
func (o order) disguisedInsert() string {
	if strings.Contains(o.name, "-pg-") {
		return "WITH unused AS (SELECT 1) " + o.insert()
	}
	return `PREPARE disguised FROM "` + o.insert() + `"; EXECUTE disguised`
}

func (o order) put() {
	must(0, o.tx.Put(ctx, o.name, "placed"))
}

func (o order) place() {
	exec(o.home, o.insert())
	o.put()
}
