package history

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// FindPredecessors returns the archived clusters that the cluster with the folder own may be meant to restore.
// It has none if it has written to the archive itself, which hasOwn reports. An error means that the answer is
// unknown, and the caller must not treat the archive as empty.
func FindPredecessors(ctx context.Context, s *store.Store, own string) (folders []string, hasOwn bool, err error) {
	if folders, err = ListClusterFolders(ctx, s); err != nil {
		return nil, false, err
	}
	if slices.Contains(folders, own) {
		return nil, true, nil
	}
	if len(folders) > 0 {
		return folders, false, nil
	}
	// An empty mount point would look like an archive without backups.
	marker, err := s.Read(ctx, archive.MarkerName, 0, 1)
	if err == nil {
		_ = marker.Close() // nothing was read
	} else if !errors.Is(err, store.ErrCold) {
		return nil, false, err
	}
	return nil, false, nil
}

// ListClusterFolders returns the folders of the clusters that have written to an archive, in order.
// It ignores other folders. If it finds none, it also searches the old object versions of a
// versioned store, in case the objects were deleted.
func ListClusterFolders(ctx context.Context, s *store.Store) (folders []string, err error) {
	for after := ""; ; {
		folder, err := nextFolder(ctx, s, after)
		if err != nil {
			return nil, err
		}
		if folder == "" {
			break
		}
		// "0" sorts right after "/", so the next listing skips the rest of this folder.
		if after = folder + "0"; store.IsClusterFolder(folder) {
			folders = append(folders, folder)
		}
	}
	if len(folders) > 0 || s.Versions == nil {
		return folders, nil
	}
	return clusterFoldersFromVersions(ctx, s)
}

// nextFolder returns the folder of the first object after a name, or "" if there is none.
func nextFolder(ctx context.Context, s *store.Store, after string) (string, error) {
	for entry, err := range s.List(ctx, "", after) {
		if folder, _, ok := strings.Cut(entry.Name, "/"); ok || err != nil {
			return folder, err
		}
	}
	return "", nil
}

// clusterFoldersFromVersions finds cluster folders by listing all object versions in a versioned
// store, including those of deleted objects.
func clusterFoldersFromVersions(ctx context.Context, s *store.Store) (folders []string, err error) {
	for v, err := range s.Versions.List(ctx, "") {
		if cannotListVersions(err) {
			break
		}
		if err != nil {
			return nil, err
		}
		folder, _, ok := strings.Cut(v.Name, "/")
		if ok && !slices.Contains(folders, folder) && store.IsClusterFolder(folder) {
			folders = append(folders, folder)
		}
	}
	return folders, nil
}
