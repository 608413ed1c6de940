package data

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/internal/vfs"
)

// Source is one input file, as it was when it was prepared.
type Source struct {
	Name   string `json:"name"` // base name
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`

	path     string
	modified time.Time
}

// expand finds the files of a list of paths and globs: the list's order, each glob's files by name, of a folder those of the
// split. A pattern that finds nothing is an error, and so is a file that is found twice, for it would count double.
func expand(fsys vfs.FS, patterns []string, split source.Split) ([]string, error) {
	var paths []string
	seen := map[string]bool{}
	for _, pattern := range patterns {
		found := []string{pattern}
		if strings.ContainsAny(pattern, "*?[") {
			if ok, _ := vfs.Exists(fsys, pattern); !ok { // a file may have such a name
				var err error
				if found, err = glob(fsys, pattern); err != nil {
					return nil, err
				}
			}
		}
		if info, err := fsys.Stat(pattern); err == nil && info.IsDir() {
			if last := lastVersion(fsys, pattern); last != "" {
				return nil, fmt.Errorf("%s holds the versions of a data set; name one, such as %s", pattern, last)
			}
			if found, err = source.Folder(fsys, pattern, split); err != nil {
				return nil, err
			}
		} else if errors.Is(err, fs.ErrNotExist) && slices.Equal(found, []string{pattern}) {
			return nil, missingFile(pattern)
		}
		for _, p := range found {
			if seen[filepath.Clean(p)] {
				return nil, fmt.Errorf("%s is listed twice; its examples would count double", p)
			}
			seen[filepath.Clean(p)] = true
			paths = append(paths, p)
		}
	}
	if len(paths) == 0 {
		return nil, fmt.Errorf("no data files are named")
	}
	return paths, nil
}

// VersionFile is the record in the folder of a version of a data set, see package version.
const VersionFile = "version.skein"

// lastVersion is the newest version in the folder of a data set; "" for any other folder.
func lastVersion(fsys vfs.FS, dir string) (last string) {
	names, _ := fsys.ReadDir(dir) // whoever reads the folder reports the error
	for _, name := range names {
		if path := filepath.Join(dir, name); strings.HasPrefix(name, "v") && len(path) >= len(last) {
			if there, _ := vfs.Exists(fsys, filepath.Join(path, VersionFile)); there {
				last = path
			}
		}
	}
	return last
}

// missingFile is the error for a path where nothing is.
type missingFile string

func (m missingFile) Error() string {
	return printable(string(m)) + ": no such file or folder; check the path"
}

// Unwrap makes it the error that a file system gives.
func (m missingFile) Unwrap() error { return fs.ErrNotExist }

// Bytes is the size of the files from which a spec's data sets are made.
func Bytes(fsys vfs.FS, spec Spec) (sum int64, err error) {
	for _, of := range []struct {
		patterns []string
		split    source.Split
	}{{spec.Train, source.Train}, {spec.Validation, source.Validation}, {spec.Replay.Files, source.Train}} {
		if len(of.patterns) == 0 {
			continue
		}
		paths, err := expand(fsys, of.patterns, of.split)
		if err != nil {
			return 0, err
		}
		for _, path := range paths {
			info, err := fsys.Stat(path)
			if err != nil {
				return 0, err
			}
			sum += info.Size()
		}
	}
	return sum, nil
}

// Training are the files that data.train finds by some patterns: of a folder those of its training split.
func Training(fsys vfs.FS, patterns []string) ([]string, error) {
	return expand(fsys, patterns, source.Train)
}

// HeldOut are the files that data.validation finds by the same patterns: of a folder those of its held-out split.
func HeldOut(fsys vfs.FS, patterns []string) ([]string, error) {
	return expand(fsys, patterns, source.Validation)
}

// LeftOut says in a line for each folder which of its files are not read because most have another format.
func LeftOut(fsys vfs.FS, patterns []string, split source.Split) (lines []string) {
	for _, dir := range patterns {
		info, err := fsys.Stat(dir)
		if err != nil || !info.IsDir() {
			continue
		}
		chosen, err := source.Folder(fsys, dir, split)
		if err != nil {
			continue // it has been refused
		}
		const most = 5
		others := source.LeftOut(fsys, dir, chosen)
		if more := len(others) - most; more > 1 {
			others = append(others[:most:most], fmt.Sprintf("%d more", more))
		}
		if len(others) > 0 {
			lines = append(lines, fmt.Sprintf("%s has data in several formats, and those of %s are read; left out: %s. Name the files if these are others",
				dir, filepath.Base(chosen[0]), strings.Join(others, ", ")))
		}
	}
	return lines
}

// glob is filepath.Glob over a vfs.FS. Only files are found.
func glob(fsys vfs.FS, pattern string) ([]string, error) {
	if _, err := filepath.Match(pattern, ""); err != nil {
		return nil, fmt.Errorf("data pattern %q: %w", pattern, err)
	}
	var files []string
	for _, p := range globNames(fsys, pattern) {
		if info, err := fsys.Stat(p); err == nil && !info.IsDir() {
			files = append(files, p)
		}
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("no file matches %s", pattern)
	}
	return files, nil
}

// globNames lists the names that match, folder by folder. Folders that cannot be read match nothing.
func globNames(fsys vfs.FS, pattern string) []string {
	dir, base := filepath.Split(pattern)
	dir = filepath.Clean(dir)
	dirs := []string{dir}
	if strings.ContainsAny(dir, "*?[") {
		dirs = globNames(fsys, dir)
	}
	var found []string
	for _, d := range dirs {
		names, err := fsys.ReadDir(d)
		if err != nil {
			continue
		}
		for _, name := range names {
			if ok, _ := filepath.Match(base, name); ok {
				found = append(found, filepath.Join(d, name))
			}
		}
	}
	return found
}

// openSources expands patterns and hashes every file.
func openSources(ctx context.Context, fsys vfs.FS, patterns []string, split source.Split) ([]Source, error) {
	paths, err := expand(fsys, patterns, split)
	if err != nil {
		return nil, err
	}
	sources := make([]Source, len(paths))
	for i, p := range paths {
		if sources[i], err = hashSource(ctx, fsys, p); err != nil {
			return nil, err
		}
	}
	return sources, nil
}

func hashSource(ctx context.Context, fsys vfs.FS, path string) (Source, error) {
	f, err := fsys.Open(path)
	if err != nil {
		return Source{}, fmt.Errorf("data: %w", err)
	}
	defer f.Close()
	h := sha256.New()
	n, err := io.Copy(h, &contextReader{ctx, f})
	if err != nil {
		return Source{}, fmt.Errorf("read %s: %w", path, err)
	}
	return Source{Name: strings.ToValidUTF8(filepath.Base(path), "�"), Bytes: n, SHA256: hex.EncodeToString(h.Sum(nil)), path: path, modified: modTime(f)}, nil
}

// contextReader makes a long read end with its context.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c *contextReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(p)
}
