package althing

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
)

// gap is white space or a comment.
const gap = `(?:\s|/\*(?:[^*]|\*+[^*/])*\*+/|(?:--|#)[^\n]*\n)`

// Its groups are SAVEPOINT, ROLLBACK, a quoted name and a plain one.
var savepointStatement = regexp.MustCompile(strings.ReplaceAll(
	`(?i)^ *(?:(SAVEPOINT)|(?:(ROLLBACK)(?: +WORK| +TRANSACTION)? +TO|RELEASE)(?: +SAVEPOINT)?) +`+"(?:[\"`]([^\"`]+)|([\\pL\\w$]+))", " ", gap))

// savepoints follows the savepoints of a transaction's branches, and holds the operations that were made inside one. A rollback in any
// branch drops those that came after its savepoint.
type savepoints struct {
	// Branches may be used side by side.
	mutex sync.Mutex
	open  []savepoint
	held  []operation
	// Whether there has been a Put, Delete or Publish.
	hasWrites bool
	// Set if it is not known what a rollback should have undone.
	failure error
}

type savepoint struct {
	branch *Branch
	name   string
	// How many operations were held when it was set.
	held int
}

// observe is called after each statement that has succeeded.
func (s *savepoints) observe(branch *Branch, statement string) {
	match := savepointStatement.FindStringSubmatch(statement)
	if match == nil {
		return
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	sets, undoes, name := match[1] != "", match[2] != "", strings.ToLower(match[3]+match[4])
	if sets {
		s.open = append(s.open, savepoint{branch, name, len(s.held)})
		return
	}
	place := len(s.open) - 1
	for place >= 0 && (s.open[place].branch != branch || s.open[place].name != name) {
		place--
	}
	if place < 0 {
		if undoes && s.hasWrites {
			s.failure = fmt.Errorf("cannot undo keys and messages: the savepoint %s was not set through ExecContext", name)
		}
		return
	}
	later := s.open[place:]
	if undoes {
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
