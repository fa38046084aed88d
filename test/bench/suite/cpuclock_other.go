//go:build unix && !linux

package main

import (
	"errors"
	"time"
)

func processCPUTime(int) (time.Duration, error) {
	return 0, errors.New("reading the CPU clock of another process requires Linux")
}
