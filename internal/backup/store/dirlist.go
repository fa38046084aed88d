package store

import (
	"context"
	"errors"
	"io/fs"
	"iter"
	"os"
	"path"
	"slices"
	"strings"
)

// statBatchSize is the number of Lstat calls that share one timeout while a directory is listed.
const statBatchSize = 256

func (d *dirBackend) List(ctx context.Context, prefix, after string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		l := &dirWalker{prefix: prefix, after: after}
		s, err := d.beginSession(ctx, func(_ *fsSession, root *os.Root) error { l.root = root; return nil })
		if err == nil {
			defer s.close()
			l.session = s
			_, err = l.walk("", yield)
		}
		if err != nil {
			yield(Entry{}, d.wrapError(err))
		}
	}
}

// dirWalker is one walk over a directory tree. It visits only regular files and directories.
type dirWalker struct {
	session *fsSession
	root    *os.Root
	// The walk yields only names that start with prefix and that sort later than after.
	prefix, after string
}

// walk yields the objects below dir, which is empty or ends in a slash. It reports whether the
// consumer wants more.
func (l *dirWalker) walk(dir string, yield func(Entry, error) bool) (more bool, err error) {
	for e, err := range l.readDirectory(dir) {
		switch {
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission) && l.canSkipUnreadable(dir):
			return true, nil
		case err != nil:
			return false, err
		case strings.HasSuffix(e.Name, "/"):
			more, err = l.walk(e.Name, yield)
		default:
			more = yield(e, nil)
		}
		if !more {
			return false, err
		}
	}
	return true, nil
}

// canSkipUnreadable reports whether a listing may skip dir if it lacks permission to read dir. That is safe
// only for directories unrelated to the archive. Within a cluster's folder, skipping a directory
// would hide objects.
func (l *dirWalker) canSkipUnreadable(dir string) bool {
	top, _, _ := strings.Cut(dir, "/")
	return dir != "" && !IsClusterFolder(top) && !strings.HasPrefix(l.prefix, top+"/")
}

func (l *dirWalker) wantsFile(name string) bool {
	return strings.HasPrefix(name, l.prefix) && name > l.after
}

func (l *dirWalker) wantsDirectory(dir string) bool {
	return (strings.HasPrefix(dir, l.prefix) || strings.HasPrefix(l.prefix, dir)) &&
		(dir > l.after || strings.HasPrefix(l.after, dir))
}

// readDirectory yields the entries of dir that match the listing's prefix and start position,
// sorted by name. Names of directories end in a slash. It examines the files one batch at a time, because
// many listings end after a few names.
func (l *dirWalker) readDirectory(dir string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		opened, names, err := l.openDirectory(dir)
		var entries []Entry
		for err == nil && len(names) > 0 {
			batch := names[:min(len(names), statBatchSize)]
			names = names[len(batch):]
			if err = l.session.do(func() (err error) {
				entries, err = l.stat(entries, opened, dir, batch)
				return err
			}); err != nil {
				break
			}
			slices.SortFunc(entries, func(a, b Entry) int { return strings.Compare(a.Name, b.Name) })
			// The slash can move a directory behind names of the next batch.
			for ; len(entries) > 0 && (len(names) == 0 || entries[0].Name < dir+names[0]); entries = entries[1:] {
				if !yield(entries[0], nil) {
					return // the session closes the directory
				}
			}
		}
		if err == nil {
			err = l.session.do(opened.Close)
		}
		if err != nil {
			yield(Entry{}, wrapListError(dir, err))
		}
	}
}

// openDirectory opens dir, and returns the sorted names in it that may match the listing.
func (l *dirWalker) openDirectory(dir string) (*os.Root, []string, error) {
	var opened *os.Root
	var names []string
	err := l.session.do(func() (err error) {
		if opened, err = l.root.OpenRoot(path.Clean(dir)); err != nil {
			return err
		}
		l.session.onClose(func() { _ = opened.Close() })
		f, err := opened.Open(".")
		if err != nil {
			return err
		}
		names, err = f.Readdirnames(0)
		return errors.Join(err, f.Close())
	})
	if err != nil {
		return nil, nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		return isNonObjectName(name) || !l.wantsFile(dir+name) && !l.wantsDirectory(dir+name+"/")
	})
	slices.Sort(names)
	return opened, names, nil
}

// wrapListError adds dir to err, because the path in err is only relative to dir.
func wrapListError(dir string, err error) error {
	return &fs.PathError{Op: "list", Path: path.Clean(dir), Err: err}
}

// stat calls Lstat on each name in dir, and appends the results to entries. It keeps only regular
// files and directories that match the listing's prefix and start position.
func (l *dirWalker) stat(entries []Entry, opened *os.Root, dir string, names []string) ([]Entry, error) {
	for _, name := range names {
		info, err := opened.Lstat(name)
		switch name = dir + name; {
		case errors.Is(err, fs.ErrNotExist): // deleted concurrently
		case err != nil:
			return nil, err
		case info.IsDir() && l.wantsDirectory(name+"/"):
			entries = append(entries, Entry{Name: name + "/"})
		case info.Mode().IsRegular() && l.wantsFile(name):
			entries = append(entries, Entry{Name: name, Size: info.Size(), ModTime: info.ModTime()})
		}
	}
	return entries, nil
}
