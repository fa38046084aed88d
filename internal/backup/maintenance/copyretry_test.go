package maintenance

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/fake/faultys3"
)

func TestCopyRetriesAnObjectTooLargeToBuffer(t *testing.T) {
	const size = 5 << 20
	source, destination := faultys3.Start(t), faultys3.Start(t)
	from, fromErr := store.Open(source.ArchiveURL, store.Options{CredentialsFile: source.Credentials})
	to, toErr := store.Open(destination.ArchiveURL, store.Options{CredentialsFile: destination.Credentials})
	if err := errors.Join(fromErr, toErr); err != nil {
		t.Fatal(err)
	}
	want := bytes.Repeat([]byte("01234"), size/5)
	if err := from.Create(t.Context(), "a", bytes.NewReader(want), size); err != nil {
		t.Fatal(err)
	}
	source.Inject(faultys3.Sequence(faultys3.TruncateResponse, faultys3.None, faultys3.TruncateResponse))
	destination.Inject(faultys3.Sequence(faultys3.Disconnect))
	c := copyPass{src: &inventory{store: from}, dst: &inventory{store: to, archive: new(Archive)}, result: new(CopyResult)}
	if err := c.transfer(t.Context(), "a", size); err != nil {
		t.Fatal(err)
	}
	r, err := to.Read(t.Context(), "a", 0, 2*size)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(r); errors.Join(err, r.Close()) != nil || !bytes.Equal(got, want) {
		t.Errorf("the copy has %d of %d bytes: %v", len(got), size, err)
	}
}
