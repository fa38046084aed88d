package release

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"os"
)

// Pack writes the files of a directory into a compressed archive.
func Pack(dir, archive string) (err error) {
	file, err := os.Create(archive)
	if err != nil {
		return err
	}
	zipped, err := gzip.NewWriterLevel(file, gzip.BestCompression)
	if err != nil {
		return errors.Join(err, file.Close())
	}
	files := tar.NewWriter(zipped)
	return errors.Join(files.AddFS(os.DirFS(dir)), files.Close(), zipped.Close(), file.Close())
}
