package althing

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
)

// Its groups are SAVEPOINT, ROLLBACK and the name.
var savepointPattern = regexp.MustCompile(
	`(?is)^(?:(SAVEPOINT)|(?:(ROLLBACK)(?:\s+WORK|\s+TRANSACTION)?\s+TO|RELEASE)(?:\s+SAVEPOINT)?)` + "([\\s\"`].+)")

// savepoints follows the savepoints of a transaction's branches, and holds the operations that were made inside one. A rollback in any
// branch drops those that came after its savepoint. It undoes only that branch's rows, so writes.go watches the other branches.
type savepoints struct {
	// Branches may be used side by side.
	mutex sync.Mutex
	// Oldest first.
	open []savepoint
	held []operation
	// Whether there has been a Put, Delete or Publish.
	hasWrites bool
	// Set if it is not known what a rollback should have undone.
	failure error

	// Counts the savepoints that have been set, which orders them and the writes across the branches.
	tick   int
	writes []*sqlWrite
	// The branches that have handed out a sql.Stmt, which runs without this package seeing it.
	withStmts []*Branch
}

type savepoint struct {
	branch *Branch
	// Empty once the branch may have another savepoint of this name.
	name string
	// How many operations were held when it was set.
	held int
	tick int
}

// savepointStatement is a SAVEPOINT, a ROLLBACK TO, or else a RELEASE.
type savepointStatement struct {
	sets, undoes bool
	name         string
}

// sqlText is what matters to savepoints in a text of one or more statements.
type sqlText struct {
	savepoints []savepointStatement
	// Whether it has any other statement, and whether one of them is certainly a write.
	mayWrite, doesWrite bool
}

func parseSQL(query string, isPostgres bool) (text sqlText) {
	for _, statement := range splitStatements(query, isPostgres) {
		match := savepointPattern.FindStringSubmatch(statement)
		if match == nil {
			text.mayWrite = true
			text.doesWrite = text.doesWrite || certainWrite.MatchString(statement)
			continue
		}
		spelled := strings.TrimSpace(match[3])
		name := strings.Trim(spelled, "\"`")
		// Only PostgreSQL keeps the case of a quoted name.
		if !isPostgres || name == spelled {
			name = strings.ToLower(name)
		}
		text.savepoints = append(text.savepoints, savepointStatement{match[1] != "", match[2] != "", name})
	}
	return text
}

// observe is called after a text whose statements have all succeeded.
func (s *savepoints) observe(branch *Branch, text sqlText) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for _, statement := range text.savepoints {
		s.apply(branch, statement)
	}
}

// loseTrack is called for a text of which it is not known how many statements have run.
func (s *savepoints) loseTrack(branch *Branch, text sqlText) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for _, statement := range text.savepoints {
		if statement.undoes {
			s.missRollback(statement.name)
		}
		for index := range s.open {
			if s.open[index].branch == branch {
				s.open[index].name = ""
			}
		}
	}
}

func (s *savepoints) missRollback(name string) {
	if s.hasWrites {
		s.failure = fmt.Errorf("cannot undo keys and messages: the rollback to the savepoint %s was not followed; "+
			"send each statement of a savepoint through ExecContext, in a text that succeeds", name)
	}
}

func (s *savepoints) apply(branch *Branch, statement savepointStatement) {
	if statement.sets {
		s.tick++
		s.open = append(s.open, savepoint{branch, statement.name, len(s.held), s.tick})
		return
	}
	place := len(s.open) - 1
	for place >= 0 && (s.open[place].branch != branch || s.open[place].name != statement.name) {
		place--
	}
	if place < 0 {
		if statement.undoes {
			s.missRollback(statement.name)
		}
		return
	}
	later := s.open[place:]
	if statement.undoes {
		s.undoWrites(later[0])
		s.held, later, place = s.held[:later[0].held], later[1:], place+1
	}
	s.open = s.open[:place]
	for _, other := range later {
		if other.held > len(s.held) {
			other.held = len(s.held)
		}
		if other.branch != branch {
			s.open = append(s.open, other)
		}
	}
}

// hold keeps an operation if a savepoint is open, and then returns how many messages are held before it.
func (s *savepoints) hold(op operation) (messages int, isHeld bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.hasWrites = true
	if len(s.open) == 0 {
		return 0, false
	}
	for _, earlier := range s.held {
		if earlier.Publish != nil {
			messages++
		}
	}
	s.held = append(s.held, op)
	return messages, true
}

func (s *savepoints) isAnyOpen() bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return len(s.open) > 0
}

// share notes that another service may write, and reports whether no savepoint is open.
func (s *savepoints) share() bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.hasWrites = true
	return len(s.open) == 0
}

// lastWrite finds a held Put or Delete of a key.
func (s *savepoints) lastWrite(key string) (value *string, isFound bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for _, op := range s.held {
		if (op.Put != nil && *op.Put == key) || (op.Delete != nil && *op.Delete == key) {
			value, isFound = op.Value, true
		}
	}
	return value, isFound
}

// err says why the transaction must not commit.
func (s *savepoints) err() error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for _, write := range s.writes {
		if write.partedBy != nil {
			return fmt.Errorf("a rollback to a savepoint in %s has dropped keys or messages, but not what %s may have written "+
				"since that savepoint; set a savepoint in both", write.partedBy.script.Resource, write.branch.script.Resource)
		}
	}
	return s.failure
}

// takeHeld is for when no rollback can drop them any more.
func (s *savepoints) takeHeld() []operation {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	held := s.held
	s.open, s.held = nil, nil
	return held
}
