//go:build unix && !linux

package main

import (
	"errors"
	"os"
)

func evictFile(*os.File) error {
	return errors.New("measurements with a cold page cache require Linux")
}
