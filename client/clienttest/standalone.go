package clienttest

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// standaloneTB substitutes for testing.TB in a cluster created by Open. The embedded TB is nil, so
// standaloneTB must implement every method that this package and testcluster call.
type standaloneTB struct {
	testing.TB
	cleanups []func()
	failures []error
}

// fatalPanic is the value with which standaloneTB.Fatal and Fatalf panic.
type fatalPanic struct{ error }

// catchFatal runs f and returns its fatal error, if any.
func (t *standaloneTB) catchFatal(f func()) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case fatalPanic:
			err = r.error
		default:
			panic(r)
		}
	}()
	f()
	return nil
}

// runCleanups runs the cleanup functions in reverse order and returns the recorded failures. It is
// idempotent.
func (t *standaloneTB) runCleanups() error {
	for len(t.cleanups) > 0 {
		last := len(t.cleanups) - 1
		f := t.cleanups[last]
		t.cleanups = t.cleanups[:last]
		f()
	}
	err := errors.Join(t.failures...)
	t.failures = nil
	return err
}

func (t *standaloneTB) Helper()             {}
func (t *standaloneTB) Cleanup(f func())    { t.cleanups = append(t.cleanups, f) }
func (t *standaloneTB) Failed() bool        { return len(t.failures) > 0 }
func (t *standaloneTB) Logf(string, ...any) {}
func (t *standaloneTB) Errorf(f string, a ...any) {
	t.failures = append(t.failures, fmt.Errorf(f, a...))
}
func (t *standaloneTB) Fatalf(f string, a ...any) { panic(fatalPanic{fmt.Errorf(f, a...)}) }
func (t *standaloneTB) Fatal(a ...any) {
	panic(fatalPanic{errors.New(strings.TrimSpace(fmt.Sprintln(a...)))})
}
