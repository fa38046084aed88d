package setupcmd

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/internal/security/identity"
)

// The values of --rotate.
const (
	rotateDataKey    = "data-key"
	rotateArchiveKey = "archive-key"
	rotateCA         = "ca"
)

// rotationKinds has each rotation's key in the admin directory, and what its phases achieve.
var rotationKinds = map[string]struct {
	title, keyFile string
	phases         []string
}{
	rotateDataKey:    {"the data key", dataKeyFile, []string{"the nodes change to the new key", "the machines delete the old key"}},
	rotateArchiveKey: {"the archive key", archiveKeyFile, []string{"the nodes back up to the new archive"}},
	rotateCA: {"the CA", certs.CAKeyFile, []string{
		"the nodes trust both CAs", "the nodes use new keys and certificates from the new CA", "the nodes refuse the old CA",
	}},
}

// stage is the progress of a phase.
type stage string

const (
	// stageBegun is saved before any key changes, so that every later run completes the phase's files.
	stageBegun stage = "begun"
	// stageWritten means that the admin directory and the machines' directories have the phase's files.
	stageWritten stage = "written"
	// stageProven means that --finish has seen the result on every machine. Only then may the next phase begin.
	stageProven stage = "proven"
)

// rotation is the state of an unfinished rotation.
type rotation struct {
	// Phase counts from 1.
	Phase int   `json:"phase"`
	Stage stage `json:"stage"`
	// Retired is the checksum of the old key's file. It tells a repeated run whether that file has been replaced.
	Retired string `json:"retired"`
}

// formerArchive is an archive that a rotation has left behind, with the name of its key in the admin directory.
type formerArchive struct {
	Location string `json:"location"`
	KeyFile  string `json:"key_file"`
}

func formerArchiveKeyFile(i int) string { return fmt.Sprintf("archive-%d.key", i+1) }

func (p plan) hasPreviousDataKey() bool { return p.Rotations[rotateDataKey].Phase == 1 }

// withRotation returns the plan after --rotate. It begins a rotation, repeats its phase, or begins the phase after
// a proven one. old is the plan before this run.
func (p plan) withRotation(kind string, old plan) (plan, error) {
	r, isRunning := p.Rotations[kind]
	isMoved := p.Archive.Location != old.Archive.Location
	switch _, ok := rotationKinds[kind]; {
	case !ok:
		return p, fmt.Errorf("invalid --rotate %q: must be data-key, archive-key or ca", kind)
	case kind == rotateDataKey && !old.Encrypt:
		return p, errors.New("the nodes have no data key; to give them one, pass --encrypt without --rotate")
	case kind == rotateArchiveKey && !old.Archive.isOn():
		return p, errors.New("the cluster has no archive; to give it one, pass --archive without --rotate")
	case kind == rotateArchiveKey && (!p.Archive.isOn() || !isMoved && !isRunning):
		return p, fmt.Errorf("a new archive key needs a new archive; pass another location than %s in --archive", old.Archive.Location)
	case kind == rotateArchiveKey && isMoved:
		p.FormerArchives = append(slices.Clone(p.FormerArchives),
			formerArchive{old.Archive.Location, formerArchiveKeyFile(len(p.FormerArchives))})
		r = rotation{Phase: 1, Stage: stageBegun}
	case !isRunning || r.Stage == stageProven:
		r.Phase, r.Stage = r.Phase+1, stageBegun
	}
	p.Rotations = maps.Collect(maps.All(p.Rotations))
	p.Rotations[kind] = r
	return p, nil
}

// withStage returns the plan in which the rotations at one stage have reached another. A rotation ends with the
// proof of its last phase.
func (p plan) withStage(from, to stage) plan {
	p.Rotations = maps.Clone(p.Rotations)
	for kind, r := range p.Rotations {
		if r.Stage != from {
			continue
		}
		r.Stage = to
		if p.Rotations[kind] = r; to == stageProven && r.Phase == len(rotationKinds[kind].phases) {
			delete(p.Rotations, kind)
		}
	}
	return p
}

func (p plan) checkRotations() error {
	for kind, r := range p.Rotations {
		if r.Phase < 1 || r.Phase > len(rotationKinds[kind].phases) || !slices.Contains([]stage{stageBegun, stageWritten, stageProven}, r.Stage) {
			return fmt.Errorf("the rotation %q has no phase %d with the stage %q", kind, r.Phase, r.Stage)
		}
	}
	if _, ok := p.Rotations[rotateArchiveKey]; ok && len(p.FormerArchives) == 0 {
		return errors.New("the former archive is missing")
	}
	return nil
}

// rotateKeys saves the plan if a phase has begun, and then brings the keys of the admin directory into that phase.
func (d directory) rotateKeys(p plan, now time.Time) error {
	for _, kind := range slices.Sorted(maps.Keys(p.Rotations)) {
		r := p.Rotations[kind]
		if r.Stage != stageBegun {
			continue
		}
		key, err := os.ReadFile(d.path(adminDir, rotationKinds[kind].keyFile))
		if err != nil {
			return err
		}
		if r.Retired == "" {
			r.Retired = checksum(key)
			p.Rotations[kind] = r
		}
		if err := d.savePlan(p); err != nil {
			return err
		}
		switch isOld := checksum(key) == r.Retired; {
		case kind == rotateDataKey && r.Phase == 1 && isOld:
			err = d.replaceDataKey(key)
		case kind == rotateDataKey && r.Phase == 2:
			err = removeIfExists(d.path(adminDir, previousDataKeyFile))
		case kind == rotateArchiveKey && isOld:
			err = d.replaceArchiveKey(key, formerArchiveKeyFile(len(p.FormerArchives)-1))
		case kind == rotateCA && r.Phase == 1:
			err = d.trustNextCA(p.Cluster, now)
		case kind == rotateCA && r.Phase == 2 && isOld:
			err = d.promote(certs.CAKeyFile)
		case kind == rotateCA && r.Phase == 3:
			err = d.dropFormerCAs(key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (d directory) replaceDataKey(old []byte) error {
	if err := writeFile(d.path(adminDir, previousDataKeyFile), old, secretMode); err != nil {
		return err
	}
	return writeFile(d.path(adminDir, dataKeyFile), newKeyText(keyfile.Data), secretMode)
}

// replaceArchiveKey keeps the old key under another name. initArchive has created the next one.
func (d directory) replaceArchiveKey(old []byte, name string) error {
	kept, err := readOrCreate(d.path(adminDir, name), secretMode, func() ([]byte, error) { return old, nil })
	if err != nil {
		return err
	}
	if !bytes.Equal(kept, old) {
		return fmt.Errorf("%s holds another key than the former archive's; move it away", d.path(adminDir, name))
	}
	return d.promote(archiveKeyFile)
}

// promote replaces a key with its successor.
func (d directory) promote(name string) error {
	next := d.path(adminDir, name+nextSuffix)
	if err := os.Rename(next, d.path(adminDir, name)); err != nil {
		return err
	}
	syncDir(d.path(adminDir))
	return nil
}

func (d directory) trustNextCA(cluster string, now time.Time) error {
	key, err := readOrCreate(d.path(adminDir, certs.CAKeyFile+nextSuffix), secretMode, newPrivateKey)
	if err != nil {
		return err
	}
	path := d.path(adminDir, certs.CACertFile)
	trusted, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if _, err := identity.LoadAuthority(trusted, key); err == nil {
		return nil
	}
	cert, err := identity.SelfSign(cluster, key, now)
	if err != nil {
		return err
	}
	return writeFile(path, slices.Concat(bytes.TrimSpace(trusted), []byte("\n"), cert), publicMode)
}

// dropFormerCAs leaves only the CA of key in ca.crt.
func (d directory) dropFormerCAs(key []byte) error {
	path := d.path(adminDir, certs.CACertFile)
	trusted, err := readCertificates(path)
	if err != nil {
		return err
	}
	for _, cert := range trusted {
		text := identity.EncodeCertificates(cert)
		if _, err := identity.LoadAuthority(text, key); err == nil {
			return writeFile(path, text, publicMode)
		}
	}
	return fmt.Errorf("%s has no certificate for %s", path, certs.CAKeyFile)
}
