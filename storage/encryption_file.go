package storage

import (
	"bytes"
	"cmp"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// An encrypted file is a header, followed by the content in AES-256-CTR:
//
//	header = magic(8) salt(32) check(16) zeros(4040)
//
// The file's key and the check are derived from the directory key and the salt. A file thus describes itself,
// and renames and links need no registry. The header fills a page so that the content stays aligned, but only
// its first sector varies, so a power loss cannot tear a rewritten header.
//
// CTR mode reveals the difference of two contents that share a keystream. Each handle that writes therefore
// has a new random salt, and only appends.

const (
	fileMagic       = "\x89STRLNG\x01" // the last byte is the format
	fileSaltBytes   = 32
	fileCheckBytes  = 16
	fileHeaderBytes = 4096
)

var errNotAppendOnly = errors.New("an encrypted file cannot be overwritten")

type fileHeader [fileHeaderBytes]byte

func (h *fileHeader) salt() []byte  { return h[len(fileMagic):][:fileSaltBytes] }
func (h *fileHeader) check() []byte { return h[len(fileMagic)+fileSaltBytes:][:fileCheckBytes] }

// deriveFile returns the header and the cipher of a file with the given salt.
func (k *directoryKey) deriveFile(salt []byte) (*fileHeader, cipher.Block, error) {
	derived, err := hkdf.Key(sha256.New, k[:], salt, "starling data file", fileCheckBytes+len(k))
	if err != nil {
		return nil, nil, err
	}
	h := new(fileHeader)
	copy(h[:], fileMagic)
	copy(h.salt(), salt)
	copy(h.check(), derived)
	block, err := aes.NewCipher(derived[fileCheckBytes:])
	return h, block, err
}

// headerState says what the start of a file is.
type headerState int

const (
	headerValid headerState = iota
	// headerDamaged has the magic or the check of a header, which no plaintext has.
	headerDamaged
	// headerMissing is plaintext, or a header that is damaged beyond recognition.
	headerMissing
)

// readHeader examines the start of a file. The cipher is meaningless unless the header is valid.
func (k *directoryKey) readHeader(f io.ReaderAt) (cipher.Block, headerState, error) {
	var got fileHeader
	n, err := f.ReadAt(got[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, 0, err
	}
	want, block, err := k.deriveFile(got.salt())
	switch {
	case err != nil:
		return nil, 0, err
	case n == len(got) && got == *want:
		return block, headerValid, nil
	case bytes.HasPrefix(got[:], []byte(fileMagic)) || bytes.Equal(got.check(), want.check()):
		return block, headerDamaged, nil
	}
	return block, headerMissing, nil
}

func damagedHeaderError(path string) error {
	return shareableError{&CorruptFileError{Path: path, Detail: "the header of the encrypted file is damaged"}}
}

// encryptedFS encrypts the files that it creates, and decrypts those that it opens. Sizes and offsets exclude
// the header.
type encryptedFS struct {
	vfs.FS
	key *directoryKey
}

// withEncryption returns fs itself if key is nil.
func withEncryption(fs vfs.FS, key *directoryKey) vfs.FS {
	if key == nil {
		return fs
	}
	return encryptedFS{fs, key}
}

// Unwrap returns the underlying file system.
func (f encryptedFS) Unwrap() vfs.FS { return f.FS }

func (f encryptedFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	if err != nil {
		return nil, err
	}
	return f.writeHeader(name, file)
}

// ReuseForWrite gives a recycled log a new salt. Its former content then decrypts to noise, which Pebble takes
// for the end of the log.
func (f encryptedFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.ReuseForWrite(oldname, newname, c)
	if err != nil {
		return nil, err
	}
	return f.writeHeader(newname, file)
}

// writeHeader starts a file, or closes it after an error.
func (f encryptedFS) writeHeader(name string, file vfs.File) (vfs.File, error) {
	var salt [fileSaltBytes]byte
	_, _ = rand.Read(salt[:]) // never fails
	header, block, err := f.key.deriveFile(salt[:])
	if err == nil {
		_, err = file.Write(header[:])
	}
	// Recovery reads these files even if they were never synced. Their header must be durable before any content
	// is written, or a power loss would look like damage to it.
	if _, isReadAfterCrash := parseAppendOnlyName(f.PathBase(name)); err == nil && isReadAfterCrash {
		err = file.SyncData()
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &encryptedFile{File: file, block: block}, nil
}

// Open returns a *CorruptFileError if content follows an invalid header. With the wrong salt, a log would decrypt
// to noise, and Pebble would accept it as empty.
func (f encryptedFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.Open(name, o...)
	if err != nil {
		return nil, err
	}
	block, state, err := f.key.readHeader(file)
	if err == nil && state != headerValid {
		// Without content, the file is one whose creation a crash has interrupted.
		var info vfs.FileInfo
		if info, err = file.Stat(); err == nil && info.Size() > fileHeaderBytes {
			err = damagedHeaderError(name)
		}
	}
	if err != nil {
		_ = file.Close() // errors.Join would hide a shareableError
		return nil, err
	}
	return &encryptedFile{File: file, block: block, writeErr: errNotAppendOnly}, nil
}

// OpenReadWrite opens only the sync log, which holds no secret and is stored in plaintext.
func (f encryptedFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	if f.PathBase(name) != syncLogFile {
		return nil, fmt.Errorf("%s: %w", name, errNotAppendOnly)
	}
	return f.FS.OpenReadWrite(name, c, o...)
}

func (f encryptedFS) Stat(name string) (vfs.FileInfo, error) { return withoutHeader(f.FS.Stat(name)) }

// contentInfo describes the content of an encrypted file.
type contentInfo struct{ vfs.FileInfo }

func (i contentInfo) Size() int64 { return max(0, i.FileInfo.Size()-fileHeaderBytes) }

func withoutHeader(info vfs.FileInfo, err error) (vfs.FileInfo, error) {
	if err != nil {
		return nil, err
	}
	return contentInfo{info}, nil
}

// encryptedFile is an open file of encryptedFS. Only ReadAt is safe for concurrent use.
type encryptedFile struct {
	vfs.File
	block                   cipher.Block
	readOffset, writeOffset int64
	// writeErr refuses further writes. The disk may hold a part of a failed one, whose keystream is thus used up.
	writeErr error
}

// xor encrypts or decrypts the content at an offset.
func (f *encryptedFile) xor(dst, src []byte, offset int64) {
	var counter [aes.BlockSize]byte
	binary.BigEndian.PutUint64(counter[8:], uint64(offset/aes.BlockSize))
	stream := cipher.NewCTR(f.block, counter[:])
	skipped := counter[:offset%aes.BlockSize] // NewCTR has copied the counter
	stream.XORKeyStream(skipped, skipped)
	stream.XORKeyStream(dst, src)
}

func (f *encryptedFile) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(p, fileHeaderBytes+offset)
	f.xor(p[:n], p[:n], offset)
	return n, err
}

func (f *encryptedFile) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.readOffset)
	if f.readOffset += int64(n); n > 0 && errors.Is(err, io.EOF) {
		err = nil // as with a plain file, the next call reports the end
	}
	return n, err
}

var ciphertextPool = sync.Pool{New: func() any { return new([writeBufferBytes]byte) }}

// Write leaves p unchanged. Pebble would allow otherwise, but the other writers expect an io.Writer.
func (f *encryptedFile) Write(p []byte) (written int, _ error) {
	buffer := ciphertextPool.Get().(*[writeBufferBytes]byte)
	defer ciphertextPool.Put(buffer)
	for written < len(p) && f.writeErr == nil {
		piece := buffer[:min(len(p)-written, len(buffer))]
		f.xor(piece, p[written:][:len(piece)], f.writeOffset)
		n, err := f.File.Write(piece)
		if n < len(piece) {
			err = cmp.Or(err, io.ErrShortWrite)
		}
		written, f.writeOffset, f.writeErr = written+n, f.writeOffset+int64(n), err
	}
	return written, f.writeErr
}

func (f *encryptedFile) WriteAt([]byte, int64) (int, error) { return 0, errNotAppendOnly }

func (f *encryptedFile) Stat() (vfs.FileInfo, error) { return withoutHeader(f.File.Stat()) }

func (f *encryptedFile) SyncTo(length int64) (fullSync bool, err error) {
	return f.File.SyncTo(fileHeaderBytes + length)
}

func (f *encryptedFile) Prefetch(offset, length int64) error {
	return f.File.Prefetch(fileHeaderBytes+offset, length)
}

func (f *encryptedFile) Preallocate(offset, length int64) error {
	return f.File.Preallocate(fileHeaderBytes+offset, length)
}
