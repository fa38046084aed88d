package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestRedactKeys checks that RedactKeys removes a key from every place in a log record where one
// can occur, and preserves the rest.
func TestRedactKeys(t *testing.T) {
	const key = "planted"
	stored := AppendKey(nil, Key{Bucket: 1, Token: 255, Partition: []byte(key)})
	pebbleErr := pebbleErrorWithKey(t, []byte(key))
	if !strings.Contains(pebbleErr.Error(), key) {
		t.Fatalf("Pebble's error has no key: %v", pebbleErr)
	}
	for want, value := range map[string]any{
		"redacted":   stored,
		"(redacted)": LoggedKey(stored),
		"at token 00000000000000ff of bucket 1": &CorruptRecordError{Key: stored, RecordKind: "item",
			Err: errors.New("torn")},
		"the disk: storage: the store has failed": fmt.Errorf("the disk: %w",
			&FailedError{fmt.Errorf("in the background: %w", pebbleErr)}),
		"open /data/x: file does not exist": &fs.PathError{Op: "open", Path: "/data/x", Err: fs.ErrNotExist},
		"two\nlines":                        errors.Join(errors.New("two"), errors.New("lines")),
		"n1":                                "n1",
	} {
		r := slog.NewRecord(time.Now(), slog.LevelError, "message", 0)
		r.Add("value", value, slog.Group("in", "value", value))
		var text string
		RedactKeys(r).Attrs(func(a slog.Attr) bool { text += a.Value.String(); return true })
		if strings.Count(text, want) != 2 || strings.Contains(text, key) ||
			strings.Contains(text, fmt.Sprintf("%x", key)) {
			t.Errorf("%q, want %q", text, want)
		}
	}
	if text := (&FailedError{pebbleErr}).Error(); strings.Contains(text, key) ||
		!strings.Contains(text, "keys must be added") {
		t.Error(text)
	}
	r := slog.NewRecord(time.Now(), slog.LevelError, "flushed "+key, 0)
	r.AddAttrs(pebbleSourceAttr)
	if got := RedactKeys(r).Message; got != redacted {
		t.Error(got)
	}
}

// pebbleErrorWithKey returns a Pebble error that contains key. It provokes one by writing SSTable keys out
// of order.
func pebbleErrorWithKey(t *testing.T, key []byte) error {
	t.Helper()
	file, err := vfs.NewMem().Create("table", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(file), sstable.WriterOptions{})
	err = errors.Join(w.Set(append(key, 'b'), nil), w.Set(append(key, 'a'), nil))
	if closeErr := w.Close(); err == nil {
		err = closeErr
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()[0]
	}
	return err
}

func TestReadErrorOmitsKey(t *testing.T) {
	const key = "planted"
	stored := AppendKey(nil, Key{Bucket: 1, Token: 255, Partition: []byte(key)})
	for _, cause := range []error{syscall.EMFILE, syscall.EIO} { // transient and fatal
		err := openTestStore(t, vfs.NewMem()).engine.readError(stored, cause)
		text := err.Error()
		if strings.Contains(text, key) || strings.Contains(text, fmt.Sprintf("%x", key)) ||
			!strings.Contains(text, "at token 00000000000000ff of bucket 1") || !errors.Is(err, cause) {
			t.Errorf("got %q, want the token, the bucket and %q, but no key", text, cause)
		}
	}
}
