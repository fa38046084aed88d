package rows

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// OpenFiles returns a Reader for the rows of several files in turn. Row.Number continues across
// files, whereas Row.Line restarts in each file. The caller must call Close.
func OpenFiles(paths []string, o Options) *Reader {
	s := &fileSequence{paths: paths, options: o}
	return &Reader{next: s.nextRow, close: s.closeFile}
}

// fileSequence reads a list of files, and keeps at most one of them open.
type fileSequence struct {
	paths   []string // the current file, followed by the unread ones
	options Options
	file    *os.File // nil until paths[0] is opened
	reader  *Reader
	numRows int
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
			s.numRows++
			row.RowsBeforeFile = s.numRows - row.Number
			row.Number, row.File = s.numRows, s.paths[0]
			return row, nil
		}
		if !errors.Is(err, io.EOF) {
			return Row{}, fmt.Errorf("%s: %w", s.paths[0], err)
		}
		s.closeFile()
	}
	return Row{}, io.EOF
}

// openFile opens the current file unless it is already open.
func (s *fileSequence) openFile() (err error) {
	if s.file != nil {
		return nil
	}
	if s.file, err = os.Open(s.paths[0]); err != nil {
		return err
	}
	if s.reader, err = Open(s.file, s.options); err != nil {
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
