// Package stablejson hides differences between the implementations of encoding/json in Go 1.26 and
// Go 1.27, so that binaries built with either release accept the same input and store the same bytes.
package stablejson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
)

// maxDepth is the nesting limit of encoding/json.
const maxDepth = 10000

var errTooDeep = fmt.Errorf("the JSON is nested more than %d levels deep", maxDepth)

// Decoder reads a stream of JSON by tokens and values. It returns io.EOF only between top-level values,
// and io.ErrUnexpectedEOF if the input ends anywhere else. The text of a *json.SyntaxError still depends
// on the Go release.
type Decoder struct {
	decoder *json.Decoder
	depth   int // the number of open arrays and objects
}

// NewDecoder returns a Decoder that reads from r. Once r has failed, it must keep returning its error.
func NewDecoder(r io.Reader) *Decoder { return &Decoder{decoder: json.NewDecoder(r)} }

// More reports whether the current array or object has another element. If the input is truncated or
// malformed at this point, the result is unspecified, and the next call to Token or Value fails.
func (d *Decoder) More() bool { return d.decoder.More() }

// Token returns the next token; see [json.Decoder.Token].
func (d *Decoder) Token() (json.Token, error) {
	token, err := d.decoder.Token()
	if err != nil {
		return nil, d.normalizeError(err)
	}
	switch token {
	case json.Delim('['), json.Delim('{'):
		d.depth++
	case json.Delim(']'), json.Delim('}'):
		d.depth--
	}
	return token, nil
}

// Value returns the text of the next value. The caller owns the bytes.
func (d *Decoder) Value() (json.RawMessage, error) {
	var raw json.RawMessage
	if err := d.decoder.Decode(&raw); err != nil {
		return nil, d.normalizeError(err)
	}
	// Go 1.27 counts the enclosing arrays and objects toward the nesting limit, but Go 1.26 does not.
	if isTooDeep(raw, d.depth) {
		return nil, errTooDeep
	}
	return raw, nil
}

// isTooDeep reports whether a valid value exceeds maxDepth inside the given number of enclosing levels.
func isTooDeep(value []byte, enclosing int) bool {
	if enclosing == 0 || enclosing+bytes.Count(value, []byte("["))+bytes.Count(value, []byte("{")) <= maxDepth {
		return false
	}
	return !json.Valid(slices.Concat(bytes.Repeat([]byte("["), enclosing), value, bytes.Repeat([]byte("]"), enclosing)))
}

func (d *Decoder) normalizeError(err error) error {
	if errors.Is(err, io.EOF) && d.depth > 0 {
		return io.ErrUnexpectedEOF
	}
	// In Go 1.27, More records the end of the input as a syntax error that only its text identifies.
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok && syntax.Error() == "unexpected end of JSON input" {
		return io.ErrUnexpectedEOF
	}
	return err
}
