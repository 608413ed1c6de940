package data

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"

	"github.com/skein-ml/skein/data/source"
	"github.com/skein-ml/skein/internal/vfs"
)

// input is a source being read.
type input struct {
	*source.Reader
	path string
	file *countedFile
	read *reading // knows the file's header
}

// openInput recognises a file and begins to read its rows.
func openInput(ctx context.Context, fsys vfs.FS, path string, spec *Spec, read *reading) (*input, error) {
	read = read.forFile(ctx, fsys, path, spec)
	in, err := openSource(ctx, fsys, path, spec, read)
	if err != nil {
		return nil, err
	}
	if in.read, err = read.of(path, in.About.Columns); err == nil {
		err = read.refuseModelAnswers(ctx, fsys, path, in.About.Columns, spec)
	}
	if err != nil {
		in.close()
		return nil, err
	}
	if in.Wrapped {
		lines := *in.read
		lines.wrapped, in.read = true, &lines
	}
	return in, nil
}

// openSource recognises the format of a file.
func openSource(ctx context.Context, fsys vfs.FS, path string, spec *Spec, read *reading) (*input, error) {
	f, err := fsys.Open(path)
	if err != nil {
		return nil, fmt.Errorf("data: %w", err)
	}
	in := &input{path: path, file: &countedFile{File: f, ctx: ctx, sum: sha256.New()}}
	in.Reader, err = source.Open(in.file, path, source.Options{Schema: read, Encoding: spec.Encoding, SampleBy: source.SampleBy(spec.SampleBy)})
	if err != nil {
		f.Close()
		return nil, in.fail(err)
	}
	return in, nil
}

// fail says which file an error belongs to.
func (in *input) fail(err error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return fmt.Errorf("%s: %w", in.path, err)
}

func (in *input) close() {
	in.Reader.Close()
	in.file.Close()
}

// unchanged refuses a file whose content is not the one that was hashed before: prepared data is named by that hash.
func (in *input) unchanged(s Source) error {
	var same bool
	if in.ByPosition {
		info, err := in.file.Stat()
		same = err == nil && info.Size() == s.Bytes && info.ModTime().Equal(s.modified)
	} else {
		if _, err := io.Copy(io.Discard, in.file); err != nil { // the bytes behind the last row
			return in.fail(err)
		}
		same = hex.EncodeToString(in.file.sum.Sum(nil)) == s.SHA256
	}
	if !same {
		return fmt.Errorf("%s changed while it was being read; run again", in.path)
	}
	return nil
}

// countedFile counts the bytes that are read of a file, hashes those that are read from front to back, and ends with its context.
type countedFile struct {
	vfs.File
	ctx  context.Context
	sum  hash.Hash
	read int64
}

func (f *countedFile) Read(p []byte) (int, error) {
	if err := f.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := f.File.Read(p)
	f.sum.Write(p[:n])
	f.read += int64(n)
	return n, err
}

func (f *countedFile) ReadAt(p []byte, at int64) (int, error) {
	if err := f.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := f.File.ReadAt(p, at)
	f.read += int64(n)
	return n, err
}

// modTime is when a file was last written; zero if that is unknown.
func modTime(f vfs.File) time.Time {
	info, err := f.Stat()
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}
