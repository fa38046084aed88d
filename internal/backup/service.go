package backup

import (
	"context"
	"errors"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/erase"
	"github.com/starling-db/starling/internal/backup/restore"
)

// Service holds the backup components of one node. Run owns their goroutines.
type Service struct {
	Archiver *Archiver           // records this node's changes and tracks archiving progress
	Uploader *Uploader           // writes objects to the archive
	Planner  *restore.Planner    // plans restores and undos
	Items    *restore.ItemReader // reads the past of single items
	Restorer *restore.Restorer   // performs this node's part of restores
	Feed     *ChangeFeed         // serves change feeds
	Monitor  *Monitor            // reports the backup status
	Drills   *Drills             // stores the reports of rehearsed restores and failovers
	Erasures *erase.Ledger       // this node's copy of the recent erasure records
	Eraser   *erase.Recorder     // writes erasure records to the archive

	fullBackups  *fullBackupRunner
	switcher     *archiveSwitcher
	authArchiver *authArchiver // archives the users and permissions
}

// New returns an idle Service. The caller must call Archiver.Start and then Run.
func New(options Options) *Service {
	o := &options
	conn, peers, restores := &archiveConn{opts: o}, newPeerReports(), restore.NewTracker(o.Store.ProcessID())
	uploader := &Uploader{opts: o, conn: conn, peers: peers, proxySem: make(chan struct{}, maxProxiedUploads)}
	archiver := newArchiver(o, conn, uploader, peers, restores)
	throttle := &restore.Throttle{Budget: o.Budget}
	full := &fullBackupRunner{
		opts: o, archiver: archiver, uploader: uploader, restoreThrottle: throttle, provisional: provisionalBackups{opts: o},
	}
	restoreOptions := &restore.Options{
		NodeName: o.Config.NodeName, DataDir: o.Config.DataDir, Self: o.Self,
		Store: o.Store, Clock: o.Clock, Metadata: o.Metadata, Log: o.Log, FS: o.FS, Now: o.Now,
		Members: o.Members, Status: o.Status, Peers: o.Peers, Sessions: o.Sessions, Restored: o.Restored, Throttle: throttle,
		OpenArchive: conn.open, IsArchivedOrTriggerUpload: archiver.isArchivedOrTriggerUpload,
		BackUpBucket: full.backUpRestoredBucket,
		PeerReport:   peers.report, PeerReports: peers.all, LastContact: peers.lastContact, FailureGracePeriod: failureGracePeriod,
	}
	planner := restore.NewPlanner(restoreOptions)
	drills := &Drills{opts: o, conn: conn, planner: planner}
	erasures := erase.NewLedger(o.Store, o.Metadata, o.Now)
	return &Service{
		Erasures: erasures,
		Eraser: &erase.Recorder{
			Metadata: o.Metadata, Now: o.Now, Rand: o.Rand, OpenArchive: conn.open,
			HasArchive: o.Config.ArchiveLocation != "", LockDuration: o.Config.ObjectLockDuration,
			IsArchived: func(at causal.HLC) bool {
				return archiver.isArchivedOrTriggerUpload(at) && uploader.memberWithOtherArchive() == ""
			},
		},
		Archiver: archiver,
		Uploader: uploader,
		Planner:  planner,
		Items:    restore.NewItemReader(planner),
		Restorer: restore.NewRestorer(restoreOptions, restores),
		Feed: &ChangeFeed{
			opts: o, conn: conn, archiver: archiver, spoolReadSem: make(chan struct{}, maxSpoolReaders),
			blocks: newBlockCache(), erasures: erasures,
		},
		Monitor: &Monitor{
			opts: o, conn: conn, peers: peers, restores: restores,
			archiver: archiver, fullBackups: full, drills: drills,
			checkCh: make(chan struct{}, 1),
		},
		Drills:       drills,
		fullBackups:  full,
		switcher:     &archiveSwitcher{opts: o, conn: conn, archiver: archiver},
		authArchiver: &authArchiver{opts: o, conn: conn, archiver: archiver},
	}
}

// Run runs the background loops of all components. It blocks until ctx is done.
func (s *Service) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	s.switcher.load()
	a := s.Archiver
	for _, loop := range []func(context.Context){
		a.uploadLoop, a.packLoop, a.reportLoop, a.uploadOnMetadataChangeLoop,
		s.fullBackups.run, s.switcher.run, s.Restorer.Run, s.Restorer.RunCatchUp,
		s.Drills.run, s.Monitor.checkLoop, s.authArchiver.run, s.Feed.blocks.run, s.Erasures.Run,
	} {
		running.Go(func() { loop(ctx) })
	}
	a.tickLoop(ctx)
}

// RemoveLocalFiles deletes the spool and the temporary files from a data directory that is no
// longer in use.
func RemoveLocalFiles(fsys vfs.FS, dir string) error {
	return errors.Join(fsys.RemoveAll(fsys.PathJoin(dir, "spool")), fsys.RemoveAll(fsys.PathJoin(dir, "restore")),
		fsys.RemoveAll(fsys.PathJoin(dir, restore.UndoDir)), fsys.RemoveAll(fsys.PathJoin(dir, restore.ItemReadDir)))
}
