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
	"strings"
)

// An envelope is a JSON object that holds lists of DynamoDB items. It is either the response to a Scan
// or Query, {"Items":[...]}, or a BatchWriteItem request, {"TABLE":[{"PutRequest":...}]}, which may be
// nested in {"RequestItems":...}. One envelope can hold a whole table, so it is read as a stream.

// envelopeMetadata lists the members of an envelope that hold no items.
var envelopeMetadata = []string{
	"Count", "ScannedCount", "ConsumedCapacity", "LastEvaluatedKey", "NextToken", "ResponseMetadata", "$metadata",
	"ReturnConsumedCapacity", "ReturnItemCollectionMetrics",
}

// maxHeldBytes limits envelope.held. It is DynamoDB's limit on a BatchWriteItem request.
const maxHeldBytes = 16 << 20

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
	d := json.NewDecoder(&peekingReader{text: text})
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
			if d.Decode(new(json.RawMessage)) != nil {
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
func startsWithWriteRequest(d *json.Decoder) bool {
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
	yield func(Row, error) bool
	// target is Options.DynamoDBTable, and source is the table whose write requests have been yielded.
	target, source string
	current        envelope
}

// envelope describes the part of an envelope that has been read.
type envelope struct {
	hasNextPage bool
	// otherTable is the last table besides the target that has write requests.
	otherTable    string
	numOtherLists int
	// held has the requests for otherTable, which are imported if it turns out to be the only table.
	held         bytes.Buffer
	heldOverflow bool
}

func openEnvelopes(text *bufio.Reader, table string) *Reader {
	next, stop := iter.Pull2(func(yield func(Row, error) bool) {
		r := &envelopeReader{jsonReader: newJSONReader(text), yield: yield, target: table}
		switch err := r.readAll(); {
		case err == nil, errors.Is(err, errReaderClosed):
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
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

func (r *envelopeReader) value() (raw json.RawMessage, err error) {
	r.limiter.bytesRead = 0
	err = r.decoder.Decode(&raw)
	return raw, err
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
		case errors.Is(err, io.EOF) && !r.inArray:
			if r.current.hasNextPage {
				return r.send(Row{Warning: "The scan continues beyond the end of the file, which has a NextToken " +
					"or LastEvaluatedKey. Make sure that you also import its later pages."})
			}
			return nil
		case err != nil:
			return err
		case token == json.Delim('[') && !r.inArray:
			r.inArray = true
		case token == json.Delim(']'):
			r.inArray = false
		case token == json.Delim('{'):
			if err := r.readEnvelope(); err != nil {
				return err
			}
		default:
			return fmt.Errorf("after value %d: expected a JSON object, got %.40q", r.rowNumber, fmt.Sprint(token))
		}
	}
}

// readEnvelope reads an envelope after its opening brace.
func (r *envelopeReader) readEnvelope() error {
	r.current = envelope{}
	if err := r.readMembers(false); err != nil {
		return err
	}
	e := &r.current
	switch {
	case e.numOtherLists == 0:
		return nil
	case r.source == r.target:
		return r.send(Row{Warning: fmt.Sprintf("Skipped the requests for other tables, such as %.255q.", e.otherTable)})
	case e.numOtherLists > 1 || e.heldOverflow:
		return fmt.Errorf("the file has no requests for table %s; to import those for another table, "+
			"select them with jq '.[%.255q]'", r.target, e.otherTable)
	}
	if err := r.setSource(e.otherTable); err != nil {
		return err
	}
	err := r.send(Row{Warning: fmt.Sprintf("Importing the requests for table %.255q into %s.", e.otherTable, r.target)})
	for held := json.NewDecoder(&e.held); err == nil && held.More(); {
		var raw json.RawMessage
		if err := held.Decode(&raw); err != nil {
			return err
		}
		err = r.sendValue(raw)
	}
	return err
}

// setSource prevents concatenated files from mixing the items of several tables.
func (r *envelopeReader) setSource(table string) error {
	if r.source != "" && r.source != table {
		return fmt.Errorf("the requests for table %.255q are followed by requests for %.255q; "+
			"import each table from its own file", r.source, table)
	}
	r.source = table
	return nil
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
	if isEnvelopeMetadata(name, r.target) {
		raw, err := r.value()
		isPageToken := name == "NextToken" || name == "LastEvaluatedKey"
		if isPageToken && string(raw) != "null" {
			r.current.hasNextPage = true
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
			handle, err = r.beginList(name, raw)
		}
		if err == nil {
			err = handle(raw)
		}
		if err != nil {
			return err
		}
	}
	_, err := r.token()
	if err == nil && name == r.target {
		return r.setSource(name) // even an empty list rules out those of other tables
	}
	return err
}

// beginList returns the function that handles the elements of a list. It needs the first element,
// because a table can be named Items.
func (r *envelopeReader) beginList(name string, first []byte) (func(json.RawMessage) error, error) {
	isScan := name == "Items" && !startsWithWriteRequest(json.NewDecoder(bytes.NewReader(first)))
	if isScan || name == r.target || strings.HasSuffix(name, ":table/"+r.target) {
		return r.sendValue, r.setSource(r.target)
	}
	r.current.otherTable = name
	r.current.numOtherLists++
	return r.current.hold, nil
}

func (e *envelope) hold(request json.RawMessage) error {
	if e.held.Len() > maxHeldBytes {
		e.heldOverflow = true
		return nil
	}
	err := json.Compact(&e.held, request)
	e.held.WriteByte('\n')
	return err
}
