package release

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// Unpack extracts the regular files of a tar archive into dir.
func Unpack(archive io.Reader, dir string) error {
	for files := tar.NewReader(archive); ; {
		entry, err := files.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("unpack: %w", err)
		}
		if entry.Typeflag != tar.TypeReg {
			continue // skip directories, which writeFile creates, and git's commit header
		}
		if !filepath.IsLocal(entry.Name) {
			return fmt.Errorf("unpack: %s lies outside the archive", entry.Name)
		}
		if err := writeFile(filepath.Join(dir, entry.Name), files); err != nil {
			return err
		}
	}
}

// UnpackFile extracts an archive that Pack wrote into dir.
func UnpackFile(archive, dir string) error {
	file, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // the file is read-only
	files, err := gzip.NewReader(file)
	if err != nil {
		return err
	}
	return Unpack(files, dir)
}

func writeFile(path string, from io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) // nodes reject keys that others can read
	if err != nil {
		return err
	}
	_, err = io.Copy(file, from)
	return errors.Join(err, file.Close())
}
