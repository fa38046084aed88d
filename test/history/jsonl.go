package history

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// The header of every file holds format and version. Readers reject other versions, because a
// partly understood history would produce wrong check results.
const (
	format  = "starling-history"
	version = 1
)

// record is one line of a file. A file holds the header, the operations ordered by End, the final
// states and the run's metadata, in that order, so that it can be written during the run.
type record struct {
	Format  string `json:"format,omitempty"`
	Version int    `json:"version,omitempty"`

	Op    *Op         `json:"op,omitempty"`
	Final *FinalState `json:"final,omitempty"`
	Run   *Run        `json:"run,omitempty"` // without Ops and Finals
}

// Writer writes a history as JSON Lines. Values must be valid UTF-8. It is not safe for concurrent
// use.
type Writer struct {
	out *bufio.Writer
	enc *json.Encoder
}

// NewWriter writes the file header to w and returns a Writer for the rest.
func NewWriter(w io.Writer) (*Writer, error) {
	out := bufio.NewWriter(w)
	f := &Writer{out: out, enc: json.NewEncoder(out)}
	return f, f.write(record{Format: format, Version: version})
}

func (w *Writer) write(l record) error {
	if err := w.enc.Encode(l); err != nil {
		return fmt.Errorf("write a history: %w", err)
	}
	return nil
}

// WriteOp adds an operation.
func (w *Writer) WriteOp(op *Op) error { return w.write(record{Op: op}) }

// Finish writes the run's final states and metadata, and flushes. The caller must already have
// written the operations.
func (w *Writer) Finish(run *Run) error {
	for i := range run.Finals {
		if err := w.write(record{Final: &run.Finals[i]}); err != nil {
			return err
		}
	}
	rest := *run
	rest.Ops, rest.Finals = nil, nil
	if err := w.write(record{Run: &rest}); err != nil {
		return err
	}
	if err := w.out.Flush(); err != nil {
		return fmt.Errorf("write a history: %w", err)
	}
	return nil
}

// Write writes a whole run.
func Write(w io.Writer, run *Run) error {
	f, err := NewWriter(w)
	if err != nil {
		return err
	}
	for i := range run.Ops {
		if err := f.WriteOp(&run.Ops[i]); err != nil {
			return err
		}
	}
	return f.Finish(run)
}

// ErrTruncated is returned for a history file that lacks its last record.
var ErrTruncated = errors.New("history is truncated: the last record is missing")

// ReadRun decodes a history that was written by Write or a Writer.
func ReadRun(r io.Reader) (*Run, error) {
	dec := json.NewDecoder(bufio.NewReader(r))
	var head record
	if err := dec.Decode(&head); err != nil {
		return nil, fmt.Errorf("read a history: line 1: %w", err)
	}
	if head.Format != format || head.Version != version {
		return nil, fmt.Errorf("read a history: line 1 says %q, version %d: want %q, version %d",
			head.Format, head.Version, format, version)
	}
	var ops []Op
	var finals []FinalState
	for n := 2; ; n++ {
		var l record
		err := dec.Decode(&l)
		switch {
		case errors.Is(err, io.EOF):
			return nil, fmt.Errorf("read a history: after line %d: %w", n-1, ErrTruncated)
		case err != nil:
			return nil, fmt.Errorf("read a history: line %d: %w", n, err)
		case l.Op != nil:
			ops = append(ops, *l.Op)
		case l.Final != nil:
			finals = append(finals, *l.Final)
		case l.Run != nil:
			l.Run.Ops, l.Run.Finals = ops, finals
			return l.Run, nil
		default:
			return nil, fmt.Errorf("read a history: line %d is neither operation, final nor run", n)
		}
	}
}
