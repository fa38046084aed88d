package rows

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
)

// OpenFiles returns a Reader for the rows of several files in turn. Row.Number continues across
// files, whereas Row.Line restarts in each file. The caller must call Close.
func OpenFiles(paths []string, o Options) *Reader {
	s := &fileSequence{
		allPaths: paths, paths: paths, options: o, choice: tableChoice{target: o.DynamoDBTable, spansFiles: true},
	}
	return &Reader{next: s.nextRow, close: s.closeFile}
}

// fileSequence reads a list of files, and keeps at most one of them open.
type fileSequence struct {
	allPaths []string
	paths    []string // the current file, followed by the unread ones
	options  Options
	file     *os.File // nil until paths[0] is opened
	reader   *Reader
	numRows  int
	choice   tableChoice
	// incomplete is the first IncompleteError of a file. It is returned after the rows of the last file.
	incomplete error
}

func (s *fileSequence) nextRow() (Row, error) {
	for ; len(s.paths) > 0; s.paths = s.paths[1:] {
		if err := s.openFile(); err != nil {
			return Row{}, err
		}
		row, err := s.reader.Next()
		if err == nil && row.Number == 0 {
			return row, nil // only a warning
		}
		if err == nil {
			if bytes.HasPrefix(bytes.TrimSpace(row.Value), []byte("{")) {
				s.choice.hasTarget = true // bare items name no table
			}
			s.numRows++
			row.RowsBeforeFile = s.numRows - row.Number
			row.Number, row.File = s.numRows, s.paths[0]
			return row, nil
		}
		if errors.As(err, new(*IncompleteError)) {
			s.incomplete = cmp.Or(s.incomplete, fmt.Errorf("%s: %w", s.paths[0], err))
		} else if !errors.Is(err, io.EOF) {
			return Row{}, fmt.Errorf("%s: %w", s.paths[0], err)
		}
		s.closeFile()
	}
	return s.concludeChoice()
}

// concludeChoice follows the last file. If another table takes the target's place, it starts over.
func (s *fileSequence) concludeChoice() (Row, error) {
	warning, err := s.choice.conclude()
	if warning == "" {
		return Row{}, cmp.Or(err, s.incomplete, io.EOF)
	}
	if s.choice.choosesOther() {
		s.choice.target = s.choice.other
		s.paths = s.allPaths
	}
	s.choice.other = ""
	return Row{Warning: warning}, nil
}

// openFile opens the current file unless it is already open.
func (s *fileSequence) openFile() (err error) {
	if s.file != nil {
		return nil
	}
	if s.file, err = os.Open(s.paths[0]); err != nil {
		return err
	}
	if s.reader, err = open(s.file, s.options, &s.choice); err != nil {
		// Use %v rather than %w. If err matched io.EOF, callers would take it as the end of the
		// last file.
		return fmt.Errorf("%s: %v", s.paths[0], err)
	}
	return nil
}

func (s *fileSequence) closeFile() {
	if s.reader != nil {
		s.reader.Close()
	}
	if s.file != nil {
		_ = s.file.Close() // opened read-only
		s.file = nil
	}
}
