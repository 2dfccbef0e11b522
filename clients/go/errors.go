package althing

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
)

var (
	// ErrUnavailable says that no member answered in time.
	ErrUnavailable = errors.New("althing: no member answered")
	// ErrHeuristicDamage says that a database did not follow the decision. An operator has to repair the data.
	ErrHeuristicDamage = errors.New("althing: heuristic damage")
	// ErrAlreadyCommitted says that a transaction with this TxOptions.ID has committed before. Nothing of the new one takes effect.
	ErrAlreadyCommitted = errors.New("althing: the transaction has committed already")
	// ErrOutcomeForgotten says that a transaction is so old that the cluster no longer knows how it ended. It may have committed, and
	// asking again does not help.
	ErrOutcomeForgotten = errors.New("althing: the outcome is forgotten")
	// ErrTxDone says that the transaction has been committed or rolled back.
	ErrTxDone = errors.New("althing: the transaction has ended")
	// ErrLockNotGranted is what every *NotGrantedError wraps.
	ErrLockNotGranted = errors.New("althing: the lock was not granted")
	// ErrLockLost says that a lock was broken or could not be renewed, so another may hold it.
	ErrLockLost = errors.New("althing: the lock is lost")
)

// RefusedError is the cluster's refusal of a request.
type RefusedError struct {
	// Status is the HTTP status.
	Status int
	// Code is the API's name for the error, such as "permission_denied".
	Code    string
	Message string
	// Why a transaction aborted.
	kind, lostLock string
	// What an earlier transaction with the same id has stored.
	result json.RawMessage
	// Whether that transaction's result is no longer kept.
	isResultLost bool
}

// alreadyCommittedError is ErrAlreadyCommitted with what Once needs.
type alreadyCommittedError struct {
	id      string
	refusal *RefusedError
}

// NotGrantedError says why a request for a lock has ended without it.
type NotGrantedError struct {
	// Reason is "busy" for a token that another holds, "conflict" for other permits or a full queue, or "removed".
	Reason  string
	Message string
}

// AbortedError says that nothing of a transaction takes effect.
type AbortedError struct {
	ID string
	// Kind is "conflict", "timeout", "unavailable", "rejected", "forbidden" or "invalid".
	Kind string
	// Cause is the cluster's or the database driver's error.
	Cause error
}

// UnknownOutcomeError says that the cluster has not told whether the work commits. All of it takes effect or none; Client.Outcome tells which.
// It does not wrap its cause, so that a check for ErrUnavailable or a context's error cannot take it for a failure.
type UnknownOutcomeError struct {
	ID    string
	Cause error
}

func newRefusal(status int, body []byte) *RefusedError {
	var answer struct {
		Error, Message string
		Result         json.RawMessage
		ResultLost     bool `json:"result_lost"`
		Reason         struct {
			Kind     string
			LostLock string `json:"lost_lock"`
		}
	}
	if json.Unmarshal(body, &answer) != nil || answer.Message == "" {
		answer.Message = fmt.Sprintf("status %d", status)
	}
	return &RefusedError{
		Status: status, Code: answer.Error, Message: answer.Message,
		kind: answer.Reason.Kind, lostLock: answer.Reason.LostLock, result: answer.Result, isResultLost: answer.ResultLost,
	}
}

func (e *RefusedError) Error() string {
	return e.Message
}

func (e *RefusedError) isTransient() bool {
	return e.Status >= http.StatusBadGateway && e.Status <= http.StatusGatewayTimeout && !e.isResultLost
}

func (e *alreadyCommittedError) Error() string {
	return fmt.Sprintf("%v: %v", ErrAlreadyCommitted, e.refusal)
}

func (e *alreadyCommittedError) Unwrap() error {
	return ErrAlreadyCommitted
}

func (e *NotGrantedError) Error() string {
	return fmt.Sprintf("%v: %s", ErrLockNotGranted, e.Message)
}

func (e *NotGrantedError) Unwrap() error {
	return ErrLockNotGranted
}

func (e *AbortedError) Error() string {
	if errors.Is(e.Cause, ErrUnavailable) {
		// The cause may call the outcome unknown, but a transaction that is never asked to commit aborts.
		return fmt.Sprintf("althing: aborted (%s): the cluster did not confirm one of its steps", e.Kind)
	}
	return fmt.Sprintf("althing: aborted (%s): %v", e.Kind, e.Cause)
}

func (e *AbortedError) Unwrap() error {
	return e.Cause
}

// Retryable reports whether the same work may succeed in a new transaction.
func (e *AbortedError) Retryable() bool {
	return e.Kind == "conflict" || e.Kind == "timeout" || e.Kind == "unavailable"
}

func (e *UnknownOutcomeError) Error() string {
	return fmt.Sprintf("althing: transaction %s may or may not have committed: %v", e.ID, e.Cause)
}

// statusOf returns the HTTP status of a refusal, and 0 for any other error.
func statusOf(err error) int {
	var refusal *RefusedError
	if errors.As(err, &refusal) {
		return refusal.Status
	}
	return 0
}
