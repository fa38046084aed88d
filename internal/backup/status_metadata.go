package backup

import (
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/metadata"
)

// SummarizeMetadata extracts the backup state and the buckets from archived cluster metadata.
func SummarizeMetadata(document []byte) (t maintenance.Metadata, err error) {
	d, err := metadata.DecodeArchivedDocument(document)
	if err != nil {
		return t, err
	}
	t = maintenance.Metadata{
		Cluster: d.Cluster, ArchivingEnabled: d.Archiving.Enabled, ArchivingChangedAt: d.Archiving.ChangedAt,
		LogStart: d.Archiving.LogStart,
	}
	t.AccessCopy, _ = d.UsersBackup()
	for _, b := range d.Buckets() {
		t.Buckets = append(t.Buckets, maintenance.Bucket(b))
	}
	return t, nil
}
