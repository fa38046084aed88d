package bulkcmd

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
)

// hashedPrefixBytes is the length of the input prefix that is hashed to identify the file.
const hashedPrefixBytes = 64 << 10

// importState identifies an import and records its progress.
type importState struct {
	// Cluster is the cluster ID in hex. Progress in one cluster does not apply to another.
	Cluster string `json:"cluster_id"`
	Bucket  string `json:"bucket"`
	// BucketID distinguishes a recreated bucket from its predecessor. Earlier releases omit it.
	BucketID  uint64    `json:"bucket_id,omitempty"`
	KeyFields keyFields `json:"fields"`
	Format    string    `json:"format,omitempty"` // the value of --format
	// QuoteMode and SkipRows are the values of --quotes and --skip-rows. They affect how rows are
	// numbered.
	QuoteMode string `json:"quotes,omitempty"`
	SkipRows  int    `json:"skip_rows,omitempty"`
	// Columns and Escapes are the values of --columns and --escapes. They affect the stored values.
	Columns string `json:"columns,omitempty"`
	Escapes string `json:"escapes,omitempty"`
	// Delimiter, QuoteChar and Null are the values of --delimiter, --quote-char and --null. Null is quoted,
	// because an empty value differs from none.
	Delimiter string `json:"delimiter,omitempty"`
	QuoteChar string `json:"quote_char,omitempty"`
	Null      string `json:"null,omitempty"`
	// LatestSibling is set by --siblings latest, without which some rows may have failed.
	LatestSibling bool `json:"latest_sibling,omitempty"`
	// InputBytes, InputModTime and InputFingerprint identify the input file: its length, its
	// modification time, and a hash of its first hashedPrefixBytes bytes. If the input is a
	// directory, only InputFingerprint is set, to a hash of the file listing (see pathsAndFingerprint).
	InputBytes       int64  `json:"input_bytes"`
	InputModTime     string `json:"input_modified"`
	InputFingerprint string `json:"input_head_sha256"`
	importCheckpoint
}

// seeksOnResume reports whether the import continues reading at the checkpoint's offset. An import that needs
// unique keys must reread the completed rows instead, because the state file does not hold their keys.
func (in *importInput) seeksOnResume(f *importFlags) bool {
	return in.resume.Offset > 0 && !f.needsUniqueKeys()
}

// seekToCheckpoint loads the checkpoint if the state file belongs to this import, and seeks to it if
// possible. Otherwise the import reads the file from the beginning.
func (in *importInput) seekToCheckpoint(env *cmdenv.Env, f *importFlags) error {
	info, err := in.file.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		if f.statePath != "" {
			return cmdenv.Usagef("--state requires a regular file: an import from a pipe cannot be resumed")
		}
		in.stateFile.path = "" // a pipe is not seekable
		return nil
	}
	head, err := io.ReadAll(io.NewSectionReader(in.file, 0, hashedPrefixBytes))
	if err != nil {
		return err
	}
	sum := sha256.Sum256(head)
	in.baseState = f.newState()
	in.baseState.InputBytes, in.baseState.InputFingerprint = info.Size(), hex.EncodeToString(sum[:])
	in.baseState.InputModTime = info.ModTime().UTC().Format(time.RFC3339Nano)
	if err := in.loadState(env); err != nil || !in.seeksOnResume(f) {
		return err
	}
	if _, err := in.file.Seek(in.resume.Offset, io.SeekStart); err != nil {
		return fmt.Errorf("failed to resume after row %d: %w", in.resume.Line, err)
	}
	return nil
}

// newState returns an importState that holds the target cluster, the bucket and the flags. The
// caller adds the fields that identify the input file.
func (f *importFlags) newState() importState {
	state := importState{
		Cluster: f.clusterID, Bucket: f.bucket, KeyFields: f.keyFields, Format: string(f.format),
		QuoteMode: string(f.quoteMode), SkipRows: f.skipRows,
		Columns: strings.Join(f.columns, ","), Escapes: string(f.escapeMode),
		Delimiter: f.delimiter, QuoteChar: f.quoteChar, LatestSibling: f.siblingsMode == cmdflag.SiblingsModeLatest,
	}
	if f.null != nil {
		state.Null = strconv.Quote(*f.null)
	}
	if f.targetBucket != nil {
		state.BucketID = f.targetBucket.ID
	}
	return state
}

// loadState reads the state file and sets in.resume from it. It ignores a
// state file that was saved for a different input, target or flags.
func (in *importInput) loadState(env *cmdenv.Env) error {
	var old importState
	found, err := in.stateFile.load(&old)
	if err != nil || !found {
		return err
	}
	same := old
	same.importCheckpoint = importCheckpoint{}
	same.BucketID = cmp.Or(old.BucketID, in.baseState.BucketID)
	bucketDropped := in.baseState.BucketID == 0
	if bucketDropped || same != in.baseState || old.Line < 0 || old.Offset < 0 || old.Offset > old.InputBytes {
		env.Notef("State file %s belongs to a different import, so this import starts from the beginning.",
			in.stateFile.path)
		return nil
	}
	in.resume = old.importCheckpoint
	return nil
}

// saveState records the checkpoint in the state file, if the import has one.
func (in *importInput) saveState(checkpoint importCheckpoint) error {
	if in.stateFile.path == "" {
		return nil
	}
	state := in.baseState
	state.importCheckpoint = checkpoint
	return in.stateFile.save(state)
}

func (in *importInput) removeState() error {
	if in.stateFile.path == "" {
		return nil
	}
	return in.stateFile.remove()
}
