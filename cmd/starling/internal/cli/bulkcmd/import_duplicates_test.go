package bulkcmd

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
)

// longPosition makes a few thousand rows exceed keyBufferBytes.
func longPosition(rowNumber int) string { return strconv.Itoa(rowNumber) + strings.Repeat(" ", 1000) }

func TestDuplicateFinderMatchesMap(t *testing.T) {
	for numRows, wantDirs := range map[int]int{0: 0, 1000: 0, 3 * keyBufferBytes / 1000: 1} {
		dir := t.TempDir()
		random := rand.New(rand.NewPCG(1, 2))
		finder := duplicateFinder{parentDirs: []string{dir}}
		var want []duplicateRow
		lastRowByKey := map[rowKey]int{}
		for n := 1; n <= numRows; n++ {
			text := strconv.Itoa(random.IntN(numRows))
			cut := 1 + random.IntN(len(text))
			key := rowKey{text[:cut], text[cut:]}
			if earlier, ok := lastRowByKey[key]; ok {
				want = append(want, duplicateRow{n, longPosition(n), longPosition(earlier)})
			}
			lastRowByKey[key] = n
			if err := finder.add(client.Key{Partition: []byte(key.partition), Sort: []byte(key.sort)}, n, longPosition(n)); err != nil {
				t.Fatal(err)
			}
		}
		got, err := finder.find(t.Context())
		if err != nil || got.count != len(want) || !slices.Equal(got.first, want[:min(len(want), maxListedDuplicates)]) {
			t.Errorf("%d rows: got %d duplicates and %v, want %d, or the first ones differ", numRows, got.count, err, len(want))
		}
		entries, err := os.ReadDir(dir)
		if err != nil || len(entries) != wantDirs {
			t.Errorf("%d rows: the temporary directories are %v, %v", numRows, entries, err)
		}
		for _, entry := range entries {
			if info, err := entry.Info(); err != nil || info.Mode().Perm() != 0o700 {
				t.Errorf("the temporary directory is not private: %v, %v", info, err)
			}
		}
		finder.close()
		if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
			t.Errorf("%d rows: %v remains, %v", numRows, entries, err)
		}
	}
}

func TestDuplicateFinderWithoutTemporaryDirectory(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	fill := func(fallbackDir string) (err error) {
		finder := duplicateFinder{parentDirs: []string{missing, fallbackDir}}
		defer finder.close()
		for n := 0; err == nil && n <= keyBufferBytes/1000; n++ {
			err = finder.add(client.Key{Partition: []byte("k")}, n, longPosition(n))
		}
		return err
	}
	if err := fill(t.TempDir()); err != nil {
		t.Errorf("with a fallback: %v", err)
	}
	if err := fill(missing); err == nil || !strings.Contains(err.Error(), "set TMPDIR") {
		t.Errorf("without a fallback: got %v", err)
	}
}
