//go:build unix

package clients

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/test/proctest"
)

var lastName atomic.Int64

func uniqueName() string { return fmt.Sprint("name", lastName.Add(1)) }

// user is a test's handle on a library's client and one of its buckets.
type user struct {
	*testing.T
	driver         *driver
	client, bucket string
}

// open creates a client. Its calls have a long deadline, because the machine may be busy.
func (d *driver) open(t *testing.T, options fields, addresses ...string) user {
	t.Helper()
	u := user{T: t, driver: d, client: uniqueName(), bucket: "default"}
	all := fields{"timeout_ms": proctest.WaitTimeout.Milliseconds()}
	maps.Copy(all, options)
	u.do("open", fields{"addresses": addresses, "options": all})
	t.Cleanup(func() { u.do("close", nil) })
	return u
}

func (u user) in(bucket string) user {
	u.bucket = bucket
	return u
}

func (u user) inNewBucket(conflict string) user {
	u.Helper()
	u = u.in(uniqueName())
	u.do("create_bucket", fields{"options": fields{"conflict": conflict}})
	return u
}

func (u user) start(op string, arguments fields) *call {
	request := fields{"op": op, "client": u.client, "bucket": u.bucket}
	maps.Copy(request, arguments)
	return u.driver.start(request)
}

// do makes a call that must succeed.
func (u user) do(op string, arguments fields) json.RawMessage {
	u.Helper()
	reply := u.start(op, arguments).wait()
	if reply.Error != nil {
		u.Fatalf("%s: %+v", op, *reply.Error)
	}
	return reply.Result
}

// concurrently makes n calls at once, which must succeed.
func (u user) concurrently(n int, op string, arguments func(i int) fields) {
	u.Helper()
	var calls []*call
	for i := range n {
		calls = append(calls, u.start(op, arguments(i)))
	}
	for _, c := range calls {
		if err := c.wait().Error; err != nil {
			u.Fatalf("%s: %+v", op, *err)
		}
	}
}

// fail makes a call that must fail with an error of the library.
func (u user) fail(op string, arguments fields) libraryError {
	u.Helper()
	err := u.start(op, arguments).wait().Error
	if err == nil || err.Reason == "" {
		u.Fatalf("%s: got %+v, want an error of the library", op, err)
	}
	return *err
}

// rejected makes a write that must be rejected for a reason.
func (u user) rejected(reason, op string, arguments fields) libraryError {
	u.Helper()
	err := u.fail(op, arguments)
	if err.Reason != reason || err.Outcome != "rejected" {
		u.Errorf("%s: got %+v, want a rejection with %s", op, err, reason)
	}
	return err
}

func result[T any](u user, op string, arguments fields) (value T) {
	u.Helper()
	must(u.T, json.Unmarshal(u.do(op, arguments), &value))
	return value
}

func (u user) get(k key) item {
	u.Helper()
	return result[item](u, "get", fields{"key": k})
}

func (u user) wantValues(k key, want ...string) {
	u.Helper()
	u.equal(fmt.Sprintf("values of %q", k), u.get(k).texts(), want)
}

func (u user) equal(what string, got, want any) {
	u.Helper()
	if !reflect.DeepEqual(got, want) {
		u.Errorf("%s: got %.500s, want %.500s", what, fmt.Sprintf("%#v", got), fmt.Sprintf("%#v", want))
	}
}

// write returns the arguments of a set or a put.
func write(k key, value string, options fields) fields {
	arguments := fields{"key": k, "value": []byte(value)}
	if options != nil {
		arguments["options"] = options
	}
	return arguments
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually polls until check succeeds. A test that has already failed does not wait.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	deadline := time.Now().Add(2 * proctest.WaitTimeout)
	for err := check(); err != nil; err = check() {
		if t.Failed() || time.Now().After(deadline) {
			t.Fatalf("gave up waiting: %v", err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// atLeast returns an error unless a count has reached a minimum.
func atLeast(what string, got, want int) error {
	if got < want {
		return fmt.Errorf("%s: got %d, want at least %d", what, got, want)
	}
	return nil
}

// atMost returns an error if a count exceeds a maximum.
func atMost(what string, got, want int) error {
	if got > want {
		return fmt.Errorf("%s: got %d, want at most %d", what, got, want)
	}
	return nil
}
