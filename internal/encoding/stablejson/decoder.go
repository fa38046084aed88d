// Package stablejson reads and writes JSON without the quirks of encoding/json that would make a truncated stream
// look complete or change the bytes of a stored value.
package stablejson

import (
	"encoding/json"
	"errors"
	"io"
)

// Decoder reads a stream of JSON by tokens and values. It returns io.EOF only between top-level values,
// and io.ErrUnexpectedEOF if the input ends anywhere else.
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
	return raw, nil
}

func (d *Decoder) normalizeError(err error) error {
	if errors.Is(err, io.EOF) && d.depth > 0 {
		return io.ErrUnexpectedEOF
	}
	// More records the end of the input as a syntax error that only its text identifies.
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok && syntax.Error() == "unexpected end of JSON input" {
		return io.ErrUnexpectedEOF
	}
	return err
}
