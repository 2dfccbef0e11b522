package althing

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
)

var sharedToken = regexp.MustCompile(`^(tx\.[0-9A-Za-z.]+):([0-9A-Za-z]+)$`)

// Share returns a token with which one call to another service can Join. The commit aborts unless that service has finished
// its part. From now on, Publish inside a savepoint returns an empty id.
func (tx *Tx) Share(ctx context.Context) (string, error) {
	if err := tx.usable(); err != nil {
		return "", err
	}
	if !tx.savepoints.share() {
		tx.failure = errors.New("althing: a savepoint cannot undo the work of another service")
		return "", tx.failure
	}
	if err := tx.sendHeld(ctx); err != nil {
		return "", err
	}
	tx.isShared = true
	var shared struct{ Part string }
	if err := tx.step(ctx, "share", struct{}{}, answerTimeout, &shared); err != nil {
		return "", err
	}
	return tx.id + ":" + shared.Part, nil
}

// Join runs work as a part of a transaction that another service has shared, with this client's own rights. If work returns nil,
// its changes take effect when that service commits. An error or a panic aborts the whole transaction.
func (c *Client) Join(ctx context.Context, token string, work func(*Tx) error) error {
	match := sharedToken.FindStringSubmatch(token)
	if match == nil {
		return errors.New("althing: the token does not come from Share")
	}
	joiner := make([]byte, 16)
	if _, err := rand.Read(joiner); err != nil {
		return fmt.Errorf("althing: %w", err)
	}
	tx := &Tx{client: c, id: match[1], timeout: defaultTimeout, isShared: true, part: fmt.Sprintf("?part=%s&joiner=%x", match[2], joiner)}
	defer tx.Rollback()
	if err := work(tx); err != nil {
		return tx.rollBackAfter(err)
	}
	if err := tx.prepare(ctx); err != nil {
		return tx.rollBackAfter(err)
	}
	if err := tx.step(ctx, "finish", struct{}{}, answerTimeout, &struct{}{}); err != nil {
		return tx.rollBackAfter(err)
	}
	tx.end()
	return nil
}
