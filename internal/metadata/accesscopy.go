package metadata

import (
	"context"
	"strings"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// outdatedSuffix is appended to the recorded name of the archived copy of the users and permissions
// when that copy lacks a later change to them. A metadata merge keeps the greater name. The
// suffixed name sorts after the plain one but before the names of later copies, so it stays until a
// newer copy is recorded.
const outdatedSuffix = " outdated"

// RecordUsersBackup stores the name of the newest archived copy of the users and permissions in the
// cluster metadata. The metadata is archived too, so a restore can use the name to detect that this
// copy is missing from the archive. The call has no effect if a newer copy is recorded.
func (m *Manager) RecordUsersBackup(ctx context.Context, name string) error {
	_, err := m.update(ctx, func(cur *Document) (*Document, error) {
		if name <= cur.wire.GetAccessCopy() {
			return cur, nil
		}
		return cur.withChange(func(w *pb.ClusterDocument) { w.AccessCopy = name })
	})
	return err
}

// MarkUsersBackupOutdated records that the named archived copy of the users and permissions lacks a
// later change to them. The name is "" if there is no copy yet. The call has no effect if a newer
// copy is recorded.
func (m *Manager) MarkUsersBackupOutdated(ctx context.Context, name string) error {
	return m.RecordUsersBackup(ctx, name+outdatedSuffix)
}

// UsersBackup returns the recorded name of the newest archived copy of the users and permissions,
// or "" if there is none, and whether it is marked as outdated.
func (m *Manager) UsersBackup() (name string, outdated bool) {
	return strings.CutSuffix(m.current.Load().doc.wire.GetAccessCopy(), outdatedSuffix)
}

// UsersBackup is like Manager.UsersBackup for archived metadata.
func (a *Archived) UsersBackup() (name string, outdated bool) {
	return strings.CutSuffix(a.wire.GetAccessCopy(), outdatedSuffix)
}

// ArchivesUsers reports whether all nodes ran a release that archives users and permissions.
func (a *Archived) ArchivesUsers() bool {
	for _, n := range a.wire.GetNodes() {
		if n.GetKnows() < FeatureCheckedRestore {
			return false
		}
	}
	return true
}
