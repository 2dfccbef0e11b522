package althing

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand"
	"net/http"
	"time"
)

const (
	backoffMin = 10 * time.Millisecond
	backoffMax = time.Second
)

// TransactWithRetry is Transact, and runs work again after each retryable abort or serialization failure, for Config.RetryFor.
// So work must have no other effects. It is never repeated after an *UnknownOutcomeError, or as a part of an outer transaction.
func (c *Client) TransactWithRetry(ctx context.Context, options TxOptions, work func(*Tx) error) error {
	if toJoin(ctx, options) != nil {
		return c.Transact(ctx, options, work)
	}
	giveUp := time.Now().Add(c.retryFor)
	for backoff := backoffMin; ; backoff = shorter(2*backoff, backoffMax) {
		err := c.Transact(ctx, options, work)
		var aborted *AbortedError
		isRetryable := (errors.As(err, &aborted) && aborted.Retryable()) || isSerializationFailure(err)
		if !isRetryable || time.Now().After(giveUp) {
			return err
		}
		if sleep(ctx, time.Duration(rand.Int63n(int64(backoff)))) != nil {
			return err
		}
	}
}

// Submit runs a one-shot transaction at most once under the caller's own id. The JSON is that of POST /althing/v1/transactions.
// After an *UnknownOutcomeError, submit it again with the same id, which returns the first outcome. After an abort, use a new id.
// The error wraps ErrAlreadyCommitted if the id has committed, but the cluster has lost that outcome's results.
func (c *Client) Submit(ctx context.Context, id string, transaction map[string]any) (json.RawMessage, error) {
	if outerTx(ctx) != nil {
		return nil, errors.New("althing: Submit cannot join the context's transaction; to commit it alone, pass a context without one")
	}
	fields := map[string]any{}
	for name, value := range transaction {
		fields[name] = value
	}
	fields["id"] = id
	body, err := json.Marshal(fields)
	if err != nil {
		return nil, fmt.Errorf("althing: %w", err)
	}
	var answer json.RawMessage
	if err = c.call(ctx, request{path: "transactions", body: json.RawMessage(body), repeatable: true}, &answer); err == nil {
		return answer, nil
	}
	switch statusOf(err) {
	case http.StatusBadRequest, http.StatusForbidden, http.StatusNotFound, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity:
		return nil, err
	}
	return nil, commitError(id, id, err)
}
