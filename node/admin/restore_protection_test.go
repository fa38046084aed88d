package admin

import (
	"testing"

	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestRestoreKeepsDeletionProtection(t *testing.T) {
	const protected = `{"Format":"dynamodb/1","Name":"t","DeletionProtection":true}`
	target := &metadata.Bucket{Name: "t", IsTable: true, Schema: protected}
	for archived, allowed := range map[string]bool{
		protected:                            true,
		`{"Format":"dynamodb/1","Name":"t"}`: false,
		`{"Format":"dynamodb/1","Name":"other","DeletionProtection":true}`: false,
	} {
		if err := checkTableDestination(target, &pb.Bucket{Schema: []byte(archived)}); (err == nil) != allowed {
			t.Errorf("restoring %s returned %v", archived, err)
		}
	}
}
