package backup

import (
	"bytes"
	"crypto/rand"
	"testing"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/fake/faultys3"
)

// A large object is encrypted once for its checksum and again for the upload. The server rejects it
// if the two differ.
func TestLargeSealedObjectMatchesItsChecksum(t *testing.T) {
	server := faultys3.Start(t)
	st, err := store.Open(server.ArchiveURL, store.Options{CredentialsFile: server.Credentials})
	if err != nil {
		t.Fatal(err)
	}
	defer st.CloseIdle()
	const blockBytes = 5 << 20
	o := plaintextObject{name: "a", blockSizes: []int{blockBytes}, blocks: bytes.NewReader(make([]byte, blockBytes))}
	sealed, size, err := o.seal(archive.Key{1}, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	server.Inject(faultys3.Sequence(faultys3.SlowDown))
	if err := st.Create(t.Context(), o.name, sealed, size); err != nil {
		t.Error(err)
	}
}
