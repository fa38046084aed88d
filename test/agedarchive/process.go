package agedarchive

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/backup/store"
)

// process continues the uploads of a stopped server process, with the product's spool, packer and encoders.
type process struct {
	cluster *Cluster
	spool   *spool.Spool
	packs   spool.PackBuilder
	pending []spool.File

	lastLog, lastFullBackup archive.Name
	lastHeader              archive.LogHeader
	// fullBackups holds the headers of the real full backup, whose buckets and ranges the later ones repeat.
	fullBackups []archive.FullBackupHeader
}

// adopt notes an object that the real process has uploaded. It must be called in name order.
func (p *process) adopt(name archive.Name, o *archive.Object) (err error) {
	if name.Kind == archive.KindFullBackup {
		header, err := o.FullBackupHeader()
		p.lastFullBackup, p.fullBackups = name, append(p.fullBackups, header)
		return err
	}
	p.lastLog = name
	p.lastHeader, err = o.LogHeader()
	p.packs.Add(name, p.lastHeader, nil) // the real log has no segments
	return err
}

// spoolSegment records the changes of the second that ends at end.
func (p *process) spoolSegment(end time.Time, items []archive.Item) error {
	segment := archive.Segment{
		From: archive.BoundaryBefore(end.Add(-time.Second)), End: archive.BoundaryBefore(end), ProcessID: p.lastLog.ProcessID,
	}
	files, err := p.spool.Write(segment, func(add func(archive.Item) error, _ func() error) (err error) {
		for _, item := range items {
			err = errors.Join(err, add(item))
		}
		return err
	})
	p.pending = append(p.pending, files...)
	return err
}

// uploadLog uploads the pending segments, and the pack that they complete. The peers upload at the same
// time, so the header has their progress from the previous upload.
func (p *process) uploadLog(ctx context.Context, now time.Time) error {
	name, header := p.lastLog, p.lastHeader
	name.SeqNum, name.From, name.End = name.SeqNum+1, name.End, archive.BoundaryBefore(now)
	header.Frontier, header.ArchivedUntil, header.Members = name.From, name.End, slices.Clone(header.Members)
	for i, m := range header.Members {
		if header.Members[i].ArchivedUntil = name.From; m.Node == name.Node {
			header.Members[i].ArchivedUntil = name.End
		}
	}
	files := p.pending
	p.lastLog, p.lastHeader, p.pending = name, header, nil
	payload, sizes, blocks, err := p.spool.LogObjectContents(header, files)
	if err != nil {
		return err
	}
	if err := p.upload(ctx, name, now, payload, sizes, blocks); err != nil {
		return err
	}
	pack := p.packs.Add(name, header, files)
	if pack == nil {
		return nil
	}
	if payload, sizes, blocks, err = p.spool.LogObjectContents(pack.Header, pack.Files); err != nil {
		return err
	}
	return errors.Join(p.upload(ctx, pack.Name, now, payload, sizes, blocks), p.spool.MarkArchived(pack.Files, now))
}

// uploadFullBackup backs up the current items of the node's partitions.
func (p *process) uploadFullBackup(ctx context.Context, now time.Time, buckets []*bucket) error {
	name := &p.lastFullBackup
	name.From, name.End = archive.BoundaryBefore(now.Add(-watermarkLag)), archive.BoundaryBefore(now)
	for _, header := range p.fullBackups {
		var w archive.BlockWriter
		var data bytes.Buffer
		err := w.Begin(&data)
		for i, r := range header.Ranges {
			before := len(w.BlockSizes)
			for _, b := range buckets {
				for _, item := range b.itemsIn(r) {
					err = errors.Join(err, w.Add(item))
				}
			}
			err = errors.Join(err, w.End())
			r.LowWatermark, r.End, r.NumBlocks = name.From, name.End, len(w.BlockSizes)-before
			header.Ranges[i] = r
		}
		name.SeqNum++
		payload, sizes, blocks := archive.EncodeIndexedFullBackup(header,
			archive.ObjectBody{BlockSizes: w.BlockSizes, BlockContents: w.BlockContents, Blocks: bytes.NewReader(data.Bytes())})
		if err = errors.Join(err, p.upload(ctx, *name, now, payload, sizes, blocks)); err != nil {
			return err
		}
	}
	return nil
}

func (p *process) upload(
	ctx context.Context, name archive.Name, now time.Time, payload []byte, sizes []int, blocks io.ReaderAt,
) error {
	text := name.String()
	sealed, size, err := p.cluster.Key.Seal(text, rand.Reader, payload,
		archive.Blocks{Sizes: sizes, Data: io.NewSectionReader(blocks, 0, 1<<62)})
	if err != nil {
		return err
	}
	return p.cluster.Store.add(ctx, store.Entry{Name: p.cluster.folder + "/" + text, Size: size, ModTime: now}, sealed)
}
