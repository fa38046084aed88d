package chaos

import (
	"compress/gzip"
	"errors"
	"fmt"
	"os"

	"github.com/starling-db/starling/test/history"
)

// WriteHistoryFile saves a history to a gzip-compressed file.
func WriteHistoryFile(path string, run *history.Run) (err error) {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	gz := gzip.NewWriter(file)
	defer func() { err = errors.Join(err, gz.Close()) }()
	return history.Write(gz, run)
}

// ReadHistoryFile loads a history saved by WriteHistoryFile.
func ReadHistoryFile(path string) (*history.Run, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // read-only file
	gz, err := gzip.NewReader(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	run, err := history.ReadRun(gz)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return run, nil
}
