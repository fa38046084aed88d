package data

import (
	"compress/gzip"
	"os"

	"github.com/starling-db/starling/test/compat/release"
)

func unpack(archive, dir string) error {
	file, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // the file is read-only
	files, err := gzip.NewReader(file)
	if err != nil {
		return err
	}
	return release.Unpack(files, dir)
}
