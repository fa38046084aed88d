package telemetry

import (
	"fmt"
	"io"
	"log/slog"
	"time"

	"golang.org/x/time/rate"

	"github.com/starling-db/starling/node/config"
)

// Limits of the audit log files.
const (
	maxAuditFileBytes = 100 << 20
	maxAuditBackups   = 5 // rotated files to keep, in addition to the current file
	// auditErrorInterval is the minimum interval between log messages about lost audit events.
	auditErrorInterval = time.Minute
)

// AuditLog is the audit log. Writers never block: an event that cannot be written in time is dropped
// and counted.
type AuditLog struct {
	*slog.Logger
	writer *LineWriter // queues events for file; nil if events go to the main log
	file   *rotatingFile
}

// OpenAuditLog returns the node's audit log, which writes to log unless a file is configured. The
// caller must close it.
func OpenAuditLog(c config.Config, log *slog.Logger) (*AuditLog, error) {
	if c.AuditLog == "" {
		return &AuditLog{Logger: log}, nil
	}
	file, err := openRotatingFile(c.AuditLog, maxAuditFileBytes, maxAuditBackups)
	if err != nil {
		return nil, fmt.Errorf("failed to open the audit log: %w; choose a different file with --audit-log", err)
	}
	c.LogFormat, c.LogLevel = config.LogJSON, slog.LevelInfo
	logger := func(w io.Writer) *slog.Logger { return NewLogger(w, c) }
	errorLimiter := &rate.Sometimes{Interval: auditErrorInterval}
	lines := NewLineWriter(writerFunc(func(line []byte) (int, error) {
		n, err := file.Write(line)
		if err != nil {
			errorLimiter.Do(func() {
				log.Error("failed to write the audit log; dropping audit events", "file", c.AuditLog, "error", err)
			})
		}
		return n, err
	}), logger)
	return &AuditLog{Logger: logger(lines), writer: lines, file: file}, nil
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// NumDropped returns the number of events that were not written to the file.
func (a *AuditLog) NumDropped() uint64 {
	if a.writer == nil {
		return 0
	}
	return a.writer.numLostLines.Load()
}

// Reopen reopens the file before the next write, for use after external log rotation.
func (a *AuditLog) Reopen() {
	if a.file != nil {
		a.file.Reopen()
	}
}

// Close waits briefly for pending events to be written.
func (a *AuditLog) Close() error {
	if a.writer == nil || !a.writer.Close() {
		return nil // there is no file, or a blocked write is still using it
	}
	return a.file.Close()
}
