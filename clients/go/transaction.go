package althing

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"
)

const defaultTimeout = 30 * time.Second

// TxOptions are the settings of a transaction.
type TxOptions struct {
	// Timeout aborts the transaction if it is undecided for so long. The default is 30 seconds.
	Timeout time.Duration
	// Enlist names resources that the transaction will use, which saves a request for each. It must then use all of them.
	Enlist []string
	// Nested matters if the context carries a transaction.
	Nested Nesting
	// ID lets at most one transaction with this id commit, so that it is safe to begin again after an *UnknownOutcomeError. Begin
	// waits for an attempt that still runs, and returns ErrAlreadyCommitted if one has committed.
	ID string
	// Fingerprint describes the work. A transaction that has the same ID and another fingerprint is refused.
	Fingerprint string
}

// Tx is an open transaction, for one goroutine. Once a method has failed, it can only be rolled back.
type Tx struct {
	client  *Client
	id      string
	timeout time.Duration
	// Those of TxOptions.Enlist that have no branch yet.
	scripts    []script
	branches   []*Branch
	failure    error
	isDone     bool
	isFinished bool

	// The scripts that the cluster has sent in advance, and that have no branch yet.
	offers []script
	// Whether its begin and its commit ask for such scripts.
	wantsOffers bool

	// TxOptions.ID.
	ownID         string
	result        json.RawMessage
	stopHeartbeat context.CancelFunc
	// Whether a database may have refused the key of that id.
	mayBeDuplicate bool

	savepoints   savepoints
	messagesSent int

	// Whether other services take part.
	isShared bool
	// The query that names this service's part, if another has begun the transaction.
	part string

	// Its options as text, and whether its commit is to begin another transaction with the same.
	settings string
	chains   bool
}

// Outcome is how a transaction ended.
type Outcome int

const (
	// Undecided means: ask again later.
	Undecided Outcome = iota
	Committed
	Aborted
	// NotFound means that it aborted or never began, unless the id is your own and older than the cluster's --id-retention.
	NotFound
)

// Transact runs work in a transaction. It commits if work returns nil, and rolls back after an error or a panic.
// Its own errors are those of Begin and Commit.
func (c *Client) Transact(ctx context.Context, options TxOptions, work func(*Tx) error) error {
	if outer := toJoin(ctx, options); outer != nil {
		if options.ID != "" {
			return errors.New("althing: work that joins another transaction cannot have an id of its own; " + separateAdvice)
		}
		return outer.join(c, work)
	}
	tx, err := c.Begin(ctx, options)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := work(tx); err != nil {
		return tx.rollBackAfter(err)
	}
	return tx.Commit(ctx)
}

// Begin begins a transaction. Call Commit or Rollback, which also release its database connections.
func (c *Client) Begin(ctx context.Context, options TxOptions) (*Tx, error) {
	if toJoin(ctx, options) != nil {
		return nil, errors.New("althing: only Transact can join the context's transaction; " + separateAdvice)
	}
	if options.Timeout == 0 {
		options.Timeout = defaultTimeout
	}
	body := map[string]any{"timeout_ms": (options.Timeout + time.Millisecond - 1).Milliseconds()}
	if len(options.Enlist) > 0 {
		body["enlist"] = options.Enlist
	}
	tx := &Tx{client: c, timeout: options.Timeout, settings: fmt.Sprintf("%d %q", options.Timeout, options.Enlist)}
	tx.ownID, tx.wantsOffers = options.ID, len(options.Enlist) == 0
	path := "transactions/begin?votes" + tx.offerParameter()
	var next *begun
	if options.ID != "" {
		body["id"] = options.ID
		if options.Fingerprint != "" {
			path += fmt.Sprintf("&fingerprint=%x", sha256.Sum256([]byte(options.Fingerprint)))
		}
	} else {
		next, tx.chains = c.recent.take(tx.settings)
	}
	if next == nil || ctx.Err() != nil {
		next = &begun{}
		if err := c.call(ctx, request{path: path, body: body, repeatable: true}, next); err != nil {
			if ending := endingOf(tx.id, tx.ownID, err); ending != nil {
				return nil, ending
			}
			// An earlier transaction with this id may have committed.
			if options.ID != "" && errors.Is(err, ErrUnavailable) {
				return nil, &UnknownOutcomeError{ID: options.ID, Cause: err}
			}
			return nil, err
		}
	}
	tx.id, tx.scripts, tx.offers = next.ID, next.Enlisted, next.Offered
	if tx.ownID != "" {
		// The time-out also ends the heartbeat of a transaction that the application has forgotten.
		var running context.Context
		running, tx.stopHeartbeat = context.WithTimeout(context.Background(), tx.timeout)
		go c.beat(running, tx.path("operations"))
	}
	return tx, nil
}

// Outcome asks about one of the caller's transactions. Its error wraps ErrHeuristicDamage if a database did not follow the decision,
// and ErrOutcomeForgotten if the id is too old to tell.
func (c *Client) Outcome(ctx context.Context, id string) (Outcome, error) {
	var shown struct {
		State     string
		Heuristic bool
	}
	err := c.call(ctx, request{path: "transactions/" + url.PathEscape(id), repeatable: true}, &shown)
	if isNotFound(err, id) {
		return NotFound, nil
	}
	var refusal *RefusedError
	if errors.As(err, &refusal) && refusal.Code == "forgotten" {
		return Undecided, fmt.Errorf("%w: %v", ErrOutcomeForgotten, err)
	}
	outcome := map[string]Outcome{"committed": Committed, "aborted": Aborted}[shown.State]
	if err == nil && outcome != Undecided && shown.Heuristic {
		err = fmt.Errorf("%w: transaction %s %s, but not in every participant", ErrHeuristicDamage, id, shown.State)
	}
	return outcome, err
}

// ID names the transaction for Client.Outcome and for "althing tx show".
func (tx *Tx) ID() string {
	return tx.id
}

// Finished reports, after a commit, whether every database has applied it yet.
func (tx *Tx) Finished() bool {
	return tx.isFinished
}

// Enlist takes a connection from db into the transaction. The cluster knows that database as resource. A second call with the same
// resource and db returns the same branch. options may be nil; of them, only the isolation level is supported.
func (tx *Tx) Enlist(ctx context.Context, resource string, db *sql.DB, options *sql.TxOptions) (*Branch, error) {
	if err := tx.usable(); err != nil {
		return nil, err
	}
	for _, branch := range tx.branches {
		if branch.script.Resource == resource && branch.db == db {
			return branch, nil
		}
	}
	script, err := tx.scriptFor(ctx, resource)
	if err != nil {
		return nil, err
	}
	branch, err := beginBranch(ctx, db, script, options)
	if err != nil {
		tx.failure = tx.scriptFailed(resource, err)
		return nil, tx.failure
	}
	branch.tx = tx
	tx.branches = append(tx.branches, branch)
	return branch, nil
}

// Commit commits everywhere or nowhere. After an error nothing has taken effect, unless that is an *UnknownOutcomeError or wraps
// ErrHeuristicDamage.
func (tx *Tx) Commit(ctx context.Context) error {
	if tx.part != "" {
		return tx.rollBackAfter(errors.New("althing: only the service that began a transaction commits it"))
	}
	if err := tx.prepare(ctx); err != nil {
		return tx.rollBackAfter(err)
	}
	tx.end()
	tx.client.resources.add(tx.branches)
	path := tx.path("commit")
	if tx.chains {
		path += "?chain" + tx.offerParameter()
	}
	var committed struct {
		Finished bool
		Next     *begun
	}
	err := tx.client.call(ctx, request{path: path, body: tx.commitBody(), repeatable: true}, &committed)
	if err == nil {
		tx.isFinished = committed.Finished
		tx.client.recent.add(tx.settings, committed.Next)
		return nil
	}
	return commitError(tx.id, tx.ownID, err)
}

// lastStep is the body of a commit or an abort.
type lastStep struct {
	Result    json.RawMessage   `json:"result,omitempty"`
	Votes     map[string]string `json:"votes,omitempty"`
	Unused    []string          `json:"unused,omitempty"`
	Duplicate bool              `json:"duplicate,omitempty"`
}

func (tx *Tx) commitBody() lastStep {
	// The votes are empty, because database/sql cannot read a result from a query of several statements with every driver.
	votes := map[string]string{}
	for _, branch := range tx.branches {
		votes[branch.script.Xid] = ""
	}
	return lastStep{Result: tx.result, Votes: votes, Unused: tx.unused()}
}

func (tx *Tx) unused() (xids []string) {
	for _, offer := range tx.offers {
		xids = append(xids, offer.Xid)
	}
	return xids
}

func (tx *Tx) offerParameter() string {
	if offers := tx.client.resources.offers(); tx.wantsOffers && offers != "" {
		return "&offer=" + offers
	}
	return ""
}

func commitError(id, ownID string, err error) error {
	if ending := endingOf(id, ownID, err); ending != nil {
		return ending
	}
	// Any other refusal may follow a try that went through.
	return &UnknownOutcomeError{ID: id, Cause: err}
}

// Rollback gives the transaction up, and does nothing after Commit. It takes no context, because it must work after the caller's has
// ended. It cannot fail: a transaction that the cluster does not hear of again times out.
func (tx *Tx) Rollback() {
	_ = tx.rollBackAfter(nil)
}

// rollBackAfter returns cause. The cluster closes the connections of a transaction that has timed out or lost its leader; cause is
// then only a symptom, and is wrapped in the reason.
func (tx *Tx) rollBackAfter(cause error) error {
	if tx.isDone {
		return cause
	}
	tx.end()
	if tx.mayBeDuplicate {
		return tx.rollBackDuplicate(cause)
	}
	var answer struct{ Reason struct{ Kind string } }
	err := tx.client.cleanUp(tx.path("abort"), lastStep{Unused: tx.unused()}, &answer)
	reason := &AbortedError{ID: tx.id, Kind: answer.Reason.Kind, Cause: cause}
	if isNotFound(err, tx.id) {
		reason.Kind = "unavailable"
	}
	for _, branch := range tx.branches {
		if branch.isBroken && reason.Retryable() {
			return reason
		}
	}
	return cause
}

// rollBackDuplicate aborts, and has the cluster look whether an earlier transaction with this id has committed.
func (tx *Tx) rollBackDuplicate(cause error) error {
	abort := request{path: tx.path("abort"), body: lastStep{Unused: tx.unused(), Duplicate: true}, repeatable: true}
	err := tx.client.call(context.Background(), abort, &struct{}{})
	if earlier := endingOf(tx.id, tx.ownID, err); errors.Is(earlier, ErrAlreadyCommitted) || errors.Is(earlier, ErrHeuristicDamage) {
		return earlier
	}
	if err != nil && tx.ownID != "" {
		return &UnknownOutcomeError{ID: tx.ownID, Cause: err}
	}
	return cause
}

func (tx *Tx) scriptFor(ctx context.Context, resource string) (enlisted script, err error) {
	for _, scripts := range []*[]script{&tx.scripts, &tx.offers} {
		for index, ready := range *scripts {
			if ready.Resource == resource {
				*scripts = append((*scripts)[:index], (*scripts)[index+1:]...)
				return ready, nil
			}
		}
	}
	err = tx.step(ctx, "enlist", map[string]string{"resource": resource}, answerTimeout, &enlisted)
	return enlisted, err
}

// prepare prepares all branches at once.
func (tx *Tx) prepare(ctx context.Context) error {
	if err := tx.usable(); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return &AbortedError{ID: tx.id, Kind: "timeout", Cause: err}
	}
	for _, branch := range tx.branches {
		branch.endStatements(ctx)
	}
	if err := tx.savepoints.err(); err != nil {
		return &AbortedError{ID: tx.id, Kind: "rejected", Cause: err}
	}
	if err := tx.sendHeld(ctx); err != nil {
		return err
	}
	type vote struct {
		resource string
		err      error
	}
	votes := make(chan vote, len(tx.branches))
	for _, branch := range tx.branches {
		go func(branch *Branch) { votes <- vote{branch.script.Resource, branch.prepare(ctx)} }(branch)
	}
	var first error
	for range tx.branches {
		next := <-votes
		if err := tx.scriptFailed(next.resource, next.err); first == nil {
			first = err
		}
	}
	return first
}

func (tx *Tx) end() {
	tx.isDone = true
	if tx.stopHeartbeat != nil {
		tx.stopHeartbeat()
	}
	for _, branch := range tx.branches {
		branch.close()
	}
}

// step sends a request that must not run twice. If it fails, the transaction cannot commit any more.
func (tx *Tx) step(ctx context.Context, step string, body any, answerWithin time.Duration, answer any) error {
	if err := tx.usable(); err != nil {
		return err
	}
	err := tx.client.call(ctx, request{path: tx.path(step), body: body, answerWithin: answerWithin}, answer)
	switch ending := endingOf(tx.id, tx.ownID, err); {
	case ending != nil:
		tx.failure = ending
	case errors.Is(err, ErrUnavailable):
		tx.failure = &AbortedError{ID: tx.id, Kind: "unavailable", Cause: err}
	default:
		tx.failure = err
	}
	return tx.failure
}

func (tx *Tx) usable() error {
	if tx.isDone {
		return ErrTxDone
	}
	return tx.failure
}

// endingOf returns the error for a refusal that tells how the transaction ended, and nil for anything else.
func endingOf(id, ownID string, err error) error {
	var refusal *RefusedError
	switch {
	case !errors.As(err, &refusal):
		return nil
	case refusal.Code == "aborted" && refusal.lostLock != "":
		return fmt.Errorf("%w: %s", ErrLockLost, refusal.lostLock)
	case refusal.Code == "aborted":
		return &AbortedError{ID: id, Kind: firstOf(refusal.kind, "rejected"), Cause: err}
	case refusal.Code == "already_committed" || refusal.isResultLost:
		return &alreadyCommittedError{id: ownID, refusal: refusal}
	case refusal.Code == "heuristic":
		return fmt.Errorf("%w: %v", ErrHeuristicDamage, err)
	case isNotFound(err, id):
		return &AbortedError{ID: id, Kind: "unavailable", Cause: errors.New("the leader changed")}
	}
	return nil
}

// scriptFailed wraps a driver's error in the coordinator's SQL, unless it is nil. That SQL inserts the key of the transaction's id.
func (tx *Tx) scriptFailed(resource string, err error) error {
	if err == nil {
		return nil
	}
	if (tx.ownID != "" || tx.part != "") && isKeyTaken(err) {
		tx.mayBeDuplicate = true
	}
	return &AbortedError{ID: tx.id, Kind: kindOf(err), Cause: fmt.Errorf("resource %s: %w", resource, err)}
}

func (tx *Tx) path(step string) string {
	return "transactions/" + tx.id + "/" + step + tx.part
}

// isNotFound tells an unknown transaction from an unknown resource, keyspace or topic.
func isNotFound(err error, id string) bool {
	var refusal *RefusedError
	return id != "" && errors.As(err, &refusal) && refusal.Code == "not_found" && strings.Contains(refusal.Message, "transaction "+id)
}
