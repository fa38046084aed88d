package memdisk

import (
	"io/fs"
	"maps"
	"path"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// mount counts the space of a file system's files. The disk's mutex guards it and its inodes.
type mount struct {
	vfs.FS
	disk      *Disk
	inodes    map[string]*inode // by absolute path
	usedBytes int64
}

// inode is the space of one file.
type inode struct {
	bytes             int64 // a multiple of blockBytes
	preallocatedBytes int64
	references        int // names and open handles
}

func absolute(name string) string { return path.Join("/", name) }

func roundUp(size int64) int64 { return (size + blockBytes - 1) / blockBytes * blockBytes }

// adopt counts the existing files under dir.
func (m *mount) adopt(dir string, previous *mount) {
	names, _ := m.FS.List(dir) // fails only if a crashed process has just deleted dir
	for _, name := range names {
		name = path.Join(dir, name)
		info, err := m.FS.Stat(name)
		if err != nil {
			continue
		}
		if info.IsDir() {
			m.adopt(name, previous)
			continue
		}
		node := &inode{}
		if old := previous.inodes[name]; old != nil {
			node.preallocatedBytes = old.preallocatedBytes
		}
		node.bytes = roundUp(max(info.Size(), node.preallocatedBytes))
		m.usedBytes += node.bytes
		m.link(name, node)
	}
}

// link gives a name to node, replacing the file that had it.
func (m *mount) link(name string, node *inode) {
	node.references++
	m.unlink(name)
	m.inodes[name] = node
}

func (m *mount) unlink(name string) {
	if node := m.inodes[name]; node != nil {
		delete(m.inodes, name)
		m.release(node)
	}
}

func (m *mount) release(node *inode) {
	if node.references--; node.references == 0 {
		m.usedBytes -= node.bytes
	}
}

// under returns the inodes of a file, or of all files in a directory tree.
func (m *mount) under(root string) map[string]*inode {
	found := maps.Clone(m.inodes)
	maps.DeleteFunc(found, func(name string, _ *inode) bool { return name != root && !strings.HasPrefix(name, root+"/") })
	return found
}

// open calls openFile and tracks the handle. The inode is new if truncate is set or there is none.
func (m *mount) open(name string, truncate bool, openFile func() (vfs.File, error)) (vfs.File, error) {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	f, err := openFile()
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err == nil && info.IsDir() {
		return f, nil
	}
	name = absolute(name)
	if truncate || m.inodes[name] == nil {
		m.link(name, &inode{})
	}
	node := m.inodes[name]
	node.references++
	return &file{File: f, mount: m, name: name, inode: node}, nil
}

func (m *mount) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return m.open(name, true, func() (vfs.File, error) { return m.FS.Create(name, c) })
}

func (m *mount) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	return m.open(name, false, func() (vfs.File, error) { return m.FS.Open(name, o...) })
}

func (m *mount) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return m.open(name, false, func() (vfs.File, error) { return m.FS.OpenReadWrite(name, c, o...) })
}

func (m *mount) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := m.Rename(oldname, newname); err != nil {
		return nil, err
	}
	return m.OpenReadWrite(newname, c)
}

func (m *mount) Link(oldname, newname string) error {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	err := m.FS.Link(oldname, newname)
	if node := m.inodes[absolute(oldname)]; err == nil && node != nil {
		m.link(absolute(newname), node)
	}
	return err
}

func (m *mount) Rename(oldname, newname string) error {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	oldRoot, newRoot := absolute(oldname), absolute(newname)
	if err := m.FS.Rename(oldname, newname); err != nil || oldRoot == newRoot {
		return err
	}
	for name, node := range m.under(oldRoot) {
		m.link(newRoot+strings.TrimPrefix(name, oldRoot), node)
		m.unlink(name)
	}
	return nil
}

func (m *mount) Remove(name string) error    { return m.remove(name, m.FS.Remove) }
func (m *mount) RemoveAll(name string) error { return m.remove(name, m.FS.RemoveAll) }

func (m *mount) remove(root string, removeFiles func(string) error) error {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	if err := removeFiles(root); err != nil {
		return err
	}
	for name := range m.under(absolute(root)) {
		m.unlink(name)
	}
	return nil
}

func (m *mount) GetDiskUsage(string) (vfs.DiskUsage, error) {
	d := m.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	free := d.freeBytes()
	return vfs.DiskUsage{TotalBytes: uint64(d.size), AvailBytes: uint64(free), UsedBytes: uint64(d.size - free)}, nil
}

func (m *mount) Unwrap() vfs.FS { return m.FS }

// file is an open file. It takes space before it grows.
type file struct {
	vfs.File
	mount  *mount
	name   string
	inode  *inode
	offset int64
}

// extend makes the file take at least size bytes.
func (f *file) extend(size int64, preallocate bool) error {
	d := f.mount.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	growth := max(0, roundUp(size)-f.inode.bytes)
	if d.mounted == f.mount && growth > d.freeBytes() {
		return &fs.PathError{Op: "write", Path: f.name, Err: syscall.ENOSPC}
	}
	if d.mounted == f.mount && d.quotaBytes > 0 && growth > max(0, d.quotaBytes-f.mount.usedBytes) {
		return &fs.PathError{Op: "write", Path: f.name, Err: syscall.EDQUOT}
	}
	f.inode.bytes += growth
	f.mount.usedBytes += growth
	if preallocate {
		f.inode.preallocatedBytes = max(f.inode.preallocatedBytes, size)
	}
	return nil
}

func (f *file) Read(b []byte) (int, error) {
	n, err := f.File.Read(b)
	f.offset += int64(n)
	return n, err
}

func (f *file) Write(b []byte) (int, error) {
	if err := f.extend(f.offset+int64(len(b)), false); err != nil {
		return 0, err
	}
	n, err := f.File.Write(b)
	f.offset += int64(n)
	return n, err
}

func (f *file) WriteAt(b []byte, offset int64) (int, error) {
	if err := f.extend(offset+int64(len(b)), false); err != nil {
		return 0, err
	}
	return f.File.WriteAt(b, offset)
}

func (f *file) Preallocate(offset, length int64) error { return f.extend(offset+length, true) }

func (f *file) Close() error {
	f.mount.disk.mu.Lock()
	f.mount.release(f.inode)
	f.mount.disk.mu.Unlock()
	return f.File.Close()
}
