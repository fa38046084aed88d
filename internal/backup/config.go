package backup

import "time"

// Config holds the node settings that backups use. Package node/config documents each field under
// the same name.
type Config struct {
	NodeName string // node name
	DataDir  string // data directory

	ArchiveLocation          string        // directory or URL of the archive
	ArchiveKeyFile           string        // path of the key file
	ArchiveCredentialsFile   string        // path of the S3 credentials file
	ArchiveCredentialsSource string        // where the S3 credentials come from
	ArchiveCAFile            string        // path of the CA file for the S3 endpoint
	ArchiveInterval          time.Duration // time between log uploads
	ObjectLockDuration       time.Duration // how long S3 Object Lock protects uploaded objects
	MaxSpoolBytes            int64         // maximum bytes on disk that await upload
	FullBackupInterval       time.Duration // interval between full backups
	RepairWindow             Schedule      // time of day during which anti-entropy may run
	RepairInterval           time.Duration // 0 if automatic anti-entropy is disabled
}

// Schedule is a time window that recurs daily.
type Schedule interface {
	Contains(time.Time) bool
	String() string
}
