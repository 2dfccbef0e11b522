package althing

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// Destination is where a message goes: Topic, Stream or List.
type Destination struct {
	kind, keyspace, name string
	key, contentType     *string
	maxLen               *int64
	// A pointer, so that a Destination is comparable. The map never changes.
	headers *map[string]string
}

// operation is one step as the cluster takes it.
type operation struct {
	Keyspace    string  `json:"keyspace,omitempty"`
	Get         *string `json:"get,omitempty"`
	Put         *string `json:"put,omitempty"`
	Delete      *string `json:"delete,omitempty"`
	Value       *string `json:"value,omitempty"`
	Publish     *string `json:"publish,omitempty"`
	To          string  `json:"to,omitempty"`
	Message     *string `json:"message,omitempty"`
	MaxLen      *int64  `json:"max_len,omitempty"`
	Key         *string `json:"key,omitempty"`
	ContentType *string `json:"content_type,omitempty"`
	Guard       *string `json:"guard,omitempty"`
	Fence       int64   `json:"fence,omitempty"`

	MessageBase64 *string            `json:"message_base64,omitempty"`
	Headers       *map[string]string `json:"headers,omitempty"`
}

// The limits of one request. JSON takes up to six bytes for each byte of text, and the cluster takes 1 MiB.
const (
	requestOperationsMax = 256
	requestTextBytesMax  = 160_000
)

type result struct {
	Value     *string
	MessageID string `json:"message_id"`
}

// Topic stands for the subscribers of a topic. Each gets the messages in the order of commits and at least once, with
// their ids in the query parameter gid.
func Topic(name string) Destination {
	return Destination{name: name}
}

// Stream stands for a stream in a Redis keyspace. It gets each message exactly once, as an entry with the fields id and message.
func Stream(keyspace, key string) Destination {
	return Destination{kind: "stream", keyspace: keyspace, name: key}
}

// List stands for a list in a Redis keyspace. Each message is appended to it exactly once.
func List(keyspace, key string) Destination {
	return Destination{kind: "list", keyspace: keyspace, name: key}
}

// WithMaxLen lets a stream keep only its last entries, as XADD's MAXLEN does.
func (d Destination) WithMaxLen(entries int64) Destination {
	d.maxLen = &entries
	return d
}

// WithKey gives a topic's message a key. Messages with the same key stay in order, and a subscription may take others in parallel.
func (d Destination) WithKey(key string) Destination {
	d.key = &key
	return d
}

// WithContentType sets the Content-Type with which a topic's subscribers get the message.
func (d Destination) WithContentType(contentType string) Destination {
	d.contentType = &contentType
	return d
}

// WithHeader sets a header for a topic's subscribers, or a further field of a stream's entry. The value must be printable ASCII.
func (d Destination) WithHeader(name, value string) Destination {
	headers := map[string]string{}
	if d.headers != nil {
		for earlier, text := range *d.headers {
			headers[earlier] = text
		}
	}
	headers[name] = value
	d.headers = &headers
	return d
}

// Publish delivers a message if and only if the transaction commits, and returns the message's id.
func (tx *Tx) Publish(ctx context.Context, to Destination, message string) (string, error) {
	op := to.publication()
	op.Message = &message
	return tx.write(ctx, op)
}

// PublishBytes is like Publish, for a message that need not be text.
func (tx *Tx) PublishBytes(ctx context.Context, to Destination, message []byte) (string, error) {
	encoded := base64.StdEncoding.EncodeToString(message)
	op := to.publication()
	op.MessageBase64 = &encoded
	return tx.write(ctx, op)
}

// publication is the operation without its message.
func (d Destination) publication() operation {
	return operation{
		Publish: &d.name, To: d.kind, Keyspace: d.keyspace,
		MaxLen: d.maxLen, Key: d.key, ContentType: d.contentType, Headers: d.headers,
	}
}

// Get reads a key of the client's keyspace. The transaction aborts if the key changes before the commit.
func (tx *Tx) Get(ctx context.Context, key string) (value string, exists bool, err error) {
	found, isHeld := tx.savepoints.lastWrite(key)
	if !isHeld {
		var read result
		read, err = tx.operate(ctx, operation{Keyspace: tx.client.keyspace, Get: &key})
		found = read.Value
	}
	if found == nil {
		return "", false, err
	}
	return *found, true, nil
}

// Put writes a key at the commit.
func (tx *Tx) Put(ctx context.Context, key, value string) error {
	_, err := tx.write(ctx, operation{Keyspace: tx.client.keyspace, Put: &key, Value: &value})
	return err
}

// Delete deletes a key at the commit.
func (tx *Tx) Delete(ctx context.Context, key string) error {
	_, err := tx.write(ctx, operation{Keyspace: tx.client.keyspace, Delete: &key})
	return err
}

// Guard lets the transaction commit only while lock is held, however long this process pauses. The lock passes on only after every
// database has applied the commit.
func (tx *Tx) Guard(ctx context.Context, lock *Lock) error {
	if err := tx.usable(); err != nil {
		return err
	}
	_, err := tx.operate(ctx, operation{Keyspace: lock.client.keyspace, Guard: &lock.entry.Name, Fence: lock.entry.Fence})
	return err
}

// write holds an operation back while a savepoint is open. It returns the id of a message.
func (tx *Tx) write(ctx context.Context, op operation) (string, error) {
	if err := tx.admit(op); err != nil {
		return "", err
	}
	if earlier, isHeld := tx.savepoints.hold(op); isHeld {
		return tx.messageID(op, tx.messagesSent+earlier), nil
	}
	if err := tx.sendHeld(ctx); err != nil {
		return "", err
	}
	result, err := tx.operate(ctx, op)
	return result.MessageID, err
}

func (tx *Tx) sendHeld(ctx context.Context) error {
	for held := tx.savepoints.takeHeld(); len(held) > 0; {
		count, bytes := 1, held[0].textBytes()
		for ; count < len(held) && count < requestOperationsMax && bytes+held[count].textBytes() <= requestTextBytesMax; count++ {
			bytes += held[count].textBytes()
		}
		number := tx.messagesSent
		results, err := tx.send(ctx, held[:count])
		if err != nil {
			return err
		}
		for index, op := range held[:count] {
			if !tx.isShared && results[index].MessageID != tx.messageID(op, number) {
				tx.failure = errors.New("althing: the cluster gave a message another id than this package did; upgrade the package")
				return tx.failure
			}
			if op.Publish != nil {
				number++
			}
		}
		held = held[count:]
	}
	return nil
}

// messageID is the id that the cluster is going to give a held message. There is a branch, since there is a savepoint.
func (tx *Tx) messageID(op operation, number int) string {
	// The id counts the messages of other services too.
	if op.Publish == nil || tx.isShared {
		return ""
	}
	qualifier, _, _ := strings.Cut(strings.TrimPrefix(tx.branches[0].script.Xid, "althing-"), ":")
	id := fmt.Sprintf("%s%x", qualifier[:strings.LastIndex(qualifier, "-")+1], number)
	if op.To == "" {
		return *op.Publish + "." + id
	}
	return id
}

func (tx *Tx) operate(ctx context.Context, op operation) (result, error) {
	if err := tx.admit(op); err != nil {
		return result{}, err
	}
	results, err := tx.send(ctx, []operation{op})
	return results[0], err
}

// send returns one result for each operation, also after an error.
func (tx *Tx) send(ctx context.Context, operations []operation) ([]result, error) {
	var answer struct{ Results []result }
	err := tx.step(ctx, "operations", map[string]any{"operations": operations}, tx.timeout+answerTimeout, &answer)
	results := make([]result, len(operations))
	copy(results, answer.Results)
	for _, op := range operations {
		if op.Publish != nil {
			tx.messagesSent++
		}
	}
	return results, err
}

func (tx *Tx) admit(op operation) error {
	for _, text := range op.texts() {
		// encoding/json would replace the invalid bytes without an error.
		if tx.failure == nil && !utf8.ValidString(text) {
			tx.failure = errors.New("althing: keys, values and messages must be UTF-8")
		}
	}
	return tx.usable()
}

func (op operation) texts() (texts []string) {
	for _, text := range []*string{&op.Keyspace, op.Get, op.Put, op.Delete, op.Value, op.Publish, op.Message, op.MessageBase64, op.Key, op.ContentType} {
		if text != nil {
			texts = append(texts, *text)
		}
	}
	if op.Headers != nil {
		for name, value := range *op.Headers {
			texts = append(texts, name, value)
		}
	}
	return texts
}

func (op operation) textBytes() (bytes int) {
	for _, text := range op.texts() {
		bytes += len(text)
	}
	return bytes
}
