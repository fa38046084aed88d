package store

import (
	"encoding/hex"
	"fmt"
	"io/fs"
	"strings"
)

// markerName is the name of the object that identifies an archive (archive.MarkerName).
const markerName = "archive"

// ClusterFolder returns the name of the archive folder that holds a cluster's objects.
func ClusterFolder(cluster [16]byte) string { return hex.EncodeToString(cluster[:]) }

// IsClusterFolder reports whether name has the form of a cluster's folder: 16 bytes in lowercase
// hexadecimal.
func IsClusterFolder(name string) bool {
	id, err := hex.DecodeString(name)
	return err == nil && len(id) == 16 && hex.EncodeToString(id) == name
}

// isNonObjectName reports whether name cannot belong to an object. File systems, file managers and
// sync tools leave such entries: lost+found, .snapshot, .DS_Store, or an S3 key that ends in a
// slash. Temporary files are foreign too.
func isNonObjectName(name string) bool {
	for part := range strings.SplitSeq(name, "/") {
		if part == "" || part[0] == '.' || part == "lost+found" {
			return true
		}
	}
	return false
}

// checkName rejects a name that List would not return.
func checkName(name string) error {
	if !fs.ValidPath(name) || isNonObjectName(name) {
		return fmt.Errorf("invalid object name %q", name)
	}
	return nil
}
