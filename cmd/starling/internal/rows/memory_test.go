package rows

import (
	"bytes"
	"runtime"
	"strings"
	"testing"
)

func TestEmptyFieldsAreNotAllocated(t *testing.T) {
	commas := strings.Repeat(",", 4<<20)
	r, err := Open(strings.NewReader("a,b\n"+commas+"x\n1,2\n"), Options{})
	if err != nil {
		t.Fatal(err)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	row, err := r.Next()
	runtime.ReadMemStats(&after)
	if factor := int(after.TotalAlloc-before.TotalAlloc) / len(commas); err != nil || row.Err == nil || factor > 20 {
		t.Errorf("got %v and %v after allocating %d times the row", err, row.Err, factor)
	}
	if row, err := r.Next(); string(row.Value) != `{"a":"1","b":"2"}` {
		t.Errorf("the next row is %+v, %v", row, err)
	}
	if _, err := Open(strings.NewReader("a"+commas[:200_000]), Options{}); err == nil {
		t.Error("a header with 200,000 columns was accepted")
	}
}

func TestOnlyOneZstdLayerGetsALargeWindow(t *testing.T) {
	frame := func(windowLog byte, content []byte) []byte { // has one uncompressed block of up to 31 bytes
		header := []byte{0x28, 0xb5, 0x2f, 0xfd, 0, (windowLog - 10) << 3, byte(len(content))<<3 | 1, 0, 0}
		return append(header, content...)
	}
	if _, err := Open(bytes.NewReader(frame(24, frame(23, []byte("{}\n")))), Options{}); err != nil {
		t.Error(err)
	}
	_, err := Open(bytes.NewReader(frame(24, frame(24, []byte("{}\n")))), Options{})
	if err == nil || !strings.Contains(err.Error(), "more than 8 MiB") {
		t.Errorf("got %v for an inner window of 16 MiB", err)
	}
}
