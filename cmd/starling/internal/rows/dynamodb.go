package rows

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"

	"github.com/starling-db/starling/internal/encoding/stablejson"
)

// An envelope is a JSON object that holds lists of DynamoDB items. It is either the response to a Scan
// or Query, {"Items":[...]}, or a BatchWriteItem request, {"TABLE":[{"PutRequest":...}]}, which may be
// nested in {"RequestItems":...}. One envelope can hold a whole table, so it is read as a stream.

// envelopeMetadata lists the members of an envelope that hold no items.
var envelopeMetadata = []string{
	"Count", "ScannedCount", "ConsumedCapacity", "LastEvaluatedKey", "NextToken", "ResponseMetadata", "$metadata",
	"ReturnConsumedCapacity", "ReturnItemCollectionMetrics",
}

// ErrNeedsTable means that a file has lists of DynamoDB items, but Options has neither a table nor keys.
var ErrNeedsTable = errors.New("the file looks like a DynamoDB scan or batch-write-item file")

var errReaderClosed = errors.New("the reader is closed")

// peekingReader reads as much as fits in the buffer of text, without consuming it.
type peekingReader struct {
	text   *bufio.Reader
	offset int
}

// Read implements io.Reader.
func (r *peekingReader) Read(p []byte) (int, error) {
	head, err := r.text.Peek(max(r.offset+1, r.text.Buffered()))
	n := copy(p, head[r.offset:])
	r.offset += n
	return n, err
}

// startsWithEnvelope reports whether text starts with an envelope or an array of envelopes. No item
// looks like one, because attribute values are never arrays.
func startsWithEnvelope(text *bufio.Reader, table string) bool {
	d := stablejson.NewDecoder(&peekingReader{text: text})
	next := func() json.Token {
		token, _ := d.Token() // an error recurs when the rows are read
		return token
	}
	first := next()
	if first == json.Delim('[') {
		first = next()
	}
	if first != json.Delim('{') {
		return false
	}
	for {
		name, isName := next().(string)
		if !isName {
			return false
		}
		if isEnvelopeMetadata(name, table) {
			if _, err := d.Value(); err != nil {
				return false
			}
			continue
		}
		switch next() {
		case json.Delim('{'):
			if name != "RequestItems" {
				return false
			}
		case json.Delim('['):
			return name == "Items" || name == table || startsWithWriteRequest(d)
		default:
			return false
		}
	}
}

func isEnvelopeMetadata(name, table string) bool {
	return name != table && slices.Contains(envelopeMetadata, name)
}

// startsWithWriteRequest reports whether the next value of d is an element of a BatchWriteItem request.
func startsWithWriteRequest(d *stablejson.Decoder) bool {
	var tokens [4]json.Token
	for i := range tokens {
		tokens[i], _ = d.Token() // nil after an error
	}
	brace := json.Delim('{')
	return tokens == [4]json.Token{brace, "PutRequest", brace, "Item"} ||
		tokens == [4]json.Token{brace, "DeleteRequest", brace, "Key"}
}

// envelopeReader yields the elements of the lists in a sequence of envelopes.
type envelopeReader struct {
	*jsonReader
	yield  func(Row, error) bool
	choice *tableChoice
	// hasNextPage is set if the last envelope points to another page of a scan.
	hasNextPage  bool
	allowPartial bool
	// held has the requests for choice.other, which are imported if it turns out to be the only table.
	held heldRequests
}

func openEnvelopes(text *bufio.Reader, choice *tableChoice, allowPartial bool) *Reader {
	next, stop := iter.Pull2(func(yield func(Row, error) bool) {
		r := &envelopeReader{jsonReader: newJSONReader(text), yield: yield, choice: choice, allowPartial: allowPartial}
		defer r.held.discard()
		switch err := r.readAll(); {
		case err == nil, errors.Is(err, errReaderClosed):
		case errors.Is(err, io.ErrUnexpectedEOF):
			yield(Row{}, fmt.Errorf("the file is truncated after value %d", r.rowNumber))
		case errors.As(err, new(*json.SyntaxError)):
			yield(Row{}, fmt.Errorf("after value %d: %w", r.rowNumber, ExplainTrailingComma(err)))
		default:
			yield(Row{}, err)
		}
	})
	return &Reader{Format: JSON, close: stop, next: func() (Row, error) {
		row, err, ok := next()
		if !ok {
			return Row{}, io.EOF
		}
		return row, err
	}}
}

func (r *envelopeReader) token() (json.Token, error) {
	r.limiter.bytesRead = 0
	return r.decoder.Token()
}

func (r *envelopeReader) send(row Row) error {
	if !r.yield(row, nil) {
		return errReaderClosed
	}
	return nil
}

func (r *envelopeReader) sendValue(raw json.RawMessage) error {
	row, err := r.newRow(raw)
	if err != nil {
		return err
	}
	return r.send(row)
}

func (r *envelopeReader) readAll() error {
	for {
		token, err := r.token()
		switch {
		case errors.Is(err, io.EOF):
			return r.finish()
		case err != nil:
			return err
		case token == json.Delim('[') && !r.inArray:
			r.inArray = true
		case token == json.Delim(']'):
			r.inArray = false
		case token == json.Delim('{'):
			r.hasNextPage = false
			if err := r.readMembers(false); err != nil {
				return err
			}
		default:
			return fmt.Errorf("after value %d: expected a JSON object, got %.40q", r.rowNumber, fmt.Sprint(token))
		}
	}
}

// finish sends the warnings and held requests that follow the last envelope.
func (r *envelopeReader) finish() error {
	if err := r.concludeChoice(); err != nil || !r.hasNextPage {
		return err
	}
	const problem = "the scan continues beyond the end of the file, which has a NextToken or LastEvaluatedKey"
	if r.allowPartial {
		return r.send(Row{Warning: problem + "; make sure that you also import its later pages"})
	}
	return &IncompleteError{problem + "; append its later pages to the file, " +
		"or add --allow-partial if they are in other files or you do not need them"}
}

func (r *envelopeReader) concludeChoice() error {
	if r.choice.spansFiles {
		return nil
	}
	warning, err := r.choice.conclude()
	if warning == "" {
		return err
	}
	if err := r.send(Row{Warning: warning}); err != nil || !r.choice.choosesOther() {
		return err
	}
	return r.sendHeld()
}

func (r *envelopeReader) sendHeld() error {
	held, err := r.held.open()
	for err == nil {
		var raw json.RawMessage
		if err = held.Decode(&raw); errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = r.sendValue(raw)
		}
	}
	return err
}

// readMembers reads up to and including the closing brace of an envelope or of its RequestItems.
func (r *envelopeReader) readMembers(nested bool) error {
	for {
		token, err := r.token()
		name, isName := token.(string)
		if !isName {
			return err
		}
		if err := r.readMember(name, nested); err != nil {
			return err
		}
	}
}

func (r *envelopeReader) readMember(name string, nested bool) error {
	if isEnvelopeMetadata(name, r.choice.target) {
		raw, err := r.value()
		isPageToken := name == "NextToken" || name == "LastEvaluatedKey"
		if isPageToken && string(raw) != "null" {
			r.hasNextPage = true
		}
		return err
	}
	token, err := r.token()
	switch {
	case err != nil:
		return err
	case token == json.Delim('['):
		return r.readList(name)
	case token == json.Delim('{') && name == "RequestItems" && !nested:
		return r.readMembers(true)
	}
	return fmt.Errorf("after value %d: field %.60q does not belong in the output of a scan or a batch-write-item file",
		r.rowNumber, name)
}

// readList reads the member with the given name after its opening bracket.
func (r *envelopeReader) readList(name string) error {
	var handle func(json.RawMessage) error
	for r.decoder.More() {
		raw, err := r.value()
		if err == nil && handle == nil {
			handle = r.beginList(name, raw)
		}
		if err == nil {
			err = handle(raw)
		}
		if err != nil {
			return err
		}
	}
	if tableName(name) == r.choice.target {
		r.choice.hasTarget = true // even an empty list rules out those of other tables
	}
	_, err := r.token()
	return err
}

// beginList returns the function that handles the elements of a list. It needs the first element,
// because a table can be named Items.
func (r *envelopeReader) beginList(name string, first []byte) func(json.RawMessage) error {
	isScan := name == "Items" && !startsWithWriteRequest(stablejson.NewDecoder(bytes.NewReader(first)))
	if isScan || tableName(name) == r.choice.target {
		r.choice.hasTarget = true
		return r.sendValue
	}
	r.choice.addOther(tableName(name))
	return r.hold
}

func (r *envelopeReader) hold(request json.RawMessage) error {
	if !r.choice.spansFiles && r.choice.choosesOther() {
		r.held.add(request)
	}
	return nil
}
