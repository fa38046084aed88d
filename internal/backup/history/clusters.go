package history

import (
	"context"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/backup/store"
)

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
