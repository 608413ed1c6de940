// Package folder reads the files of a model's versions: their hashes, and whether they are still there.
package folder

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/registry"
)

// List hashes a file, or the files directly in a folder, in the order of their names. Hidden files are left out.
func List(ctx context.Context, fsys vfs.FS, path string) (list []registry.File, err error) {
	info, err := fsys.Stat(path)
	if err != nil {
		return nil, err
	}
	dir, names := filepath.Dir(path), []string{filepath.Base(path)}
	if info.IsDir() {
		dir = path
		if names, err = fsys.ReadDir(path); err != nil {
			return nil, err
		}
	}
	for _, name := range names {
		if strings.HasPrefix(name, ".") {
			continue
		}
		if info, err := fsys.Stat(filepath.Join(dir, name)); err != nil {
			return nil, err
		} else if !info.Mode().IsRegular() {
			continue
		}
		if len(list) == registry.FilesMax {
			return nil, fmt.Errorf("%s has more than %d files; give the model a folder of its own", path, registry.FilesMax)
		}
		f, err := hash(ctx, fsys, filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		list = append(list, f)
	}
	return list, nil
}

func hash(ctx context.Context, fsys vfs.FS, path string) (registry.File, error) {
	out := registry.File{Name: filepath.Base(path)}
	f, err := fsys.Open(path)
	if err != nil {
		return out, err
	}
	defer f.Close()
	h, buffer := sha256.New(), make([]byte, 1<<20)
	for ctx.Err() == nil {
		n, err := f.Read(buffer)
		h.Write(buffer[:n])
		if out.Bytes += int64(n); errors.Is(err, io.EOF) {
			out.SHA256 = hex.EncodeToString(h.Sum(nil))
			return out, nil
		} else if err != nil {
			return out, err
		}
	}
	return out, ctx.Err()
}

// Sum is the SHA-256 of the list as sha256sum prints it.
func Sum(list []registry.File) string {
	h := sha256.New()
	for _, f := range list {
		fmt.Fprintf(h, "%s  %s\n", f.SHA256, f.Name)
	}
	return hex.EncodeToString(h.Sum(nil))
}

// Differ names the first file in which a list differs from the recorded one; "" if none does.
func Differ(recorded, now []registry.File) string {
	for _, f := range recorded {
		if i := slices.IndexFunc(now, func(g registry.File) bool { return g.Name == f.Name }); i < 0 {
			return fmt.Sprintf("%q is missing", f.Name)
		} else if now[i].SHA256 != f.SHA256 {
			return fmt.Sprintf("%q has other content", f.Name)
		}
	}
	for _, f := range now {
		if !slices.ContainsFunc(recorded, func(g registry.File) bool { return g.Name == f.Name }) {
			return fmt.Sprintf("%q was added", f.Name)
		}
	}
	return ""
}

// Check refuses a path whose files are not the recorded ones.
func Check(ctx context.Context, fsys vfs.FS, path string, recorded []registry.File) error {
	now, err := List(ctx, fsys, path)
	if err != nil {
		return err
	}
	if how := Differ(recorded, now); how != "" {
		return fmt.Errorf("%s has changed since it was registered: %s; restore it, or add a copy as a new version", path, how)
	}
	return nil
}

// Look refuses a version whose folder or base is gone. seen is false on a machine that cannot read the folder above the version.
func Look(fsys vfs.FS, v *registry.Version) (seen bool, err error) {
	there, err := vfs.Exists(fsys, v.Path)
	if err != nil || !there {
		if above, _ := vfs.Exists(fsys, filepath.Dir(v.Path)); err == nil && above {
			return true, fmt.Errorf("%s is gone; put it back", v.Path)
		}
		return false, nil
	}
	if v.Base != "" {
		if there, err := vfs.Exists(fsys, v.Base); err == nil && !there {
			return true, fmt.Errorf("its base %s is gone; put it back", v.Base)
		}
	}
	return true, nil
}
