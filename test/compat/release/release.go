// Package release lists the earlier releases that this tree must be compatible with, and extracts
// their sources from the history of this repository.
package release

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Release is a released commit of this repository.
type Release struct {
	// Name is the abbreviated commit. It names subtests and directories in testdata.
	Name   string
	Commit string
	// Whether the release supports linearizable buckets and leases, and whether it supports
	// backups.
	HasLinearizable, HasBackups bool
	// HasDataTypes reports whether the release supports counters, sets, maps, transactions and indexes.
	HasDataTypes bool
	// HasAPIPort reports whether the release serves the HTTP and DynamoDB APIs.
	HasAPIPort bool
	// HasPlacements reports whether the release supports placement at bucket creation, bucket defaults,
	// array indexes, range deletes and DynamoDB Streams.
	HasPlacements bool
	// HasQuotas reports whether the release supports quotas, self-healing, loss records, discarded values
	// and ordered streams.
	HasQuotas bool
	// HasRetryMarks reports whether the release supports marks of retried writes, bucket limits, expendable
	// buckets, placements of more than seven replicas, item history and PartiQL.
	HasRetryMarks bool
	// HasStrictBuckets reports whether the release supports strict buckets, provisional full backups, the kind
	// of disks for self-healing, and the leaf log.
	HasStrictBuckets bool
	// HasEncryption reports whether the release can encrypt a data directory.
	HasEncryption bool
}

var (
	// First is the oldest release whose formats are supported.
	First = Release{Name: "3473b90", Commit: "3473b90d1b7d01c8320c93f88b2f0608d2e1e83f"}
	// Second adds data directory format 2 and archive format 1.
	Second = Release{
		Name: "29c39ac", Commit: "29c39ac9d18765da5a5ff4195823bcf8d2fa64b5", HasLinearizable: true, HasBackups: true,
	}
	// Third adds data directory formats 3 and 4, and the indexes of archive objects.
	Third = Release{
		Name: "4c0d286", Commit: "4c0d286a979cfce1a7c0f11aa56374ec6f3d690d", HasLinearizable: true, HasBackups: true,
		HasDataTypes: true, HasAPIPort: true,
	}
	// Fourth adds data directory format 5 and the purge queue.
	Fourth = Release{
		Name: "dbc9d3c5", Commit: "dbc9d3c58f7bfeca69ac806e89f18e3b96c6adaf", HasLinearizable: true, HasBackups: true,
		HasDataTypes: true, HasAPIPort: true, HasPlacements: true,
	}
	// Fifth adds data directory format 6.
	Fifth = Release{
		Name: "eec294f3", Commit: "eec294f366397e31365a821adc2a12cc6841b008", HasLinearizable: true, HasBackups: true,
		HasDataTypes: true, HasAPIPort: true, HasPlacements: true, HasQuotas: true,
	}
	// Sixth adds data directory format 7.
	Sixth = Release{
		Name: "114fb7af", Commit: "114fb7af3a1eea79996577b24e7dce30709a7191", HasLinearizable: true, HasBackups: true,
		HasDataTypes: true, HasAPIPort: true, HasPlacements: true, HasQuotas: true, HasRetryMarks: true,
	}
	// Seventh adds provisional full backups to the archive, and the leaf log to the data directory.
	Seventh = Release{
		Name: "6bdf28473", Commit: "6bdf284731a2c23cb69126f6c25bb9664abb9665", HasLinearizable: true, HasBackups: true,
		HasDataTypes: true, HasAPIPort: true, HasPlacements: true, HasQuotas: true, HasRetryMarks: true,
		HasStrictBuckets: true,
	}
	// Eighth adds data directory format 8, which is encrypted.
	Eighth = Release{
		Name: "f958c1904", Commit: "f958c19040d6403ce9796296c929e09dd3a1a5ab", HasLinearizable: true, HasBackups: true,
		HasDataTypes: true, HasAPIPort: true, HasPlacements: true, HasQuotas: true, HasRetryMarks: true,
		HasStrictBuckets: true, HasEncryption: true,
	}
	// All lists the releases, oldest first.
	All = []Release{First, Second, Third, Fourth, Fifth, Sixth, Seventh, Eighth}
)

// Each runs test as a subtest for each release.
func Each(t *testing.T, test func(*testing.T, Release)) {
	t.Helper()
	each(t, All, test)
}

// Latest runs test as a subtest for the latest release.
func Latest(t *testing.T, test func(*testing.T, Release)) {
	t.Helper()
	each(t, All[len(All)-1:], test)
}

func each(t *testing.T, releases []Release, test func(*testing.T, Release)) {
	t.Helper()
	for _, r := range releases {
		t.Run(r.Name, func(t *testing.T) { test(t, r) })
	}
}

// Testdata returns the path of a file that the release wrote, relative to the test's package.
func (r Release) Testdata(file string) string { return filepath.Join("testdata", r.Name, file) }

// RequireCommit skips the test if root is not a git clone, such as a source tarball, because the release is
// extracted from the git history. It fails the test if the clone lacks the release's commit.
func (r Release) RequireCommit(t testing.TB, root string) {
	t.Helper()
	if _, err := os.Stat(filepath.Join(root, ".git")); errors.Is(err, fs.ErrNotExist) {
		t.Skip("these sources are not a git clone, so there is no earlier release to build")
	}
	if _, err := git(root, "cat-file", "-e", r.Commit+"^{commit}"); err != nil {
		t.Fatalf("The history lacks the release %s, which this tree is tested with. If the clone is shallow, complete it with: "+
			"git fetch --unshallow\n%v", r.Name, err)
	}
}

// ExportSources writes the sources of the release into dir, which must not exist yet. The remaining
// arguments name directories to replace with their current versions from root.
func (r Release) ExportSources(root, dir string, currentDirs ...string) error {
	if err := r.Export(root, dir, "."); err != nil {
		return err
	}
	for _, name := range currentDirs {
		to := filepath.Join(dir, name)
		if err := errors.Join(os.RemoveAll(to), os.CopyFS(to, os.DirFS(filepath.Join(root, name)))); err != nil {
			return err
		}
	}
	return nil
}

// Export writes the release's files that match the git pathspecs into dir, which must not exist yet.
func (r Release) Export(root, dir string, pathspecs ...string) error {
	archive, err := git(root, append([]string{"archive", "--format=tar", r.Commit}, pathspecs...)...)
	if err != nil {
		return err
	}
	return Unpack(bytes.NewReader(archive), dir)
}

func git(root string, args ...string) ([]byte, error) {
	cmd := exec.Command("git", append([]string{"-C", root}, args...)...)
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("git %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(errs.Bytes()))
	}
	return out, nil
}
