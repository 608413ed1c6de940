package finetuning

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/skein-ml/skein/data"
	"github.com/skein-ml/skein/internal/vfs"
)

// Limits of a file, and of all files of a key.
const (
	fileBytesMax  = 512 << 20
	ownerBytesMax = 20 << 30
	ownerFilesMax = 10_000
	formBytesMax  = 1 << 20 // of an upload beside its file
	fieldBytesMax = 255
)

const (
	purposeTraining = "fine-tune"
	purposeResults  = "fine-tune-results"
)

// file is the record of an upload or of a job's results.
type file struct {
	header
	Name    string `json:"name"`
	Purpose string `json:"purpose"`
	Bytes   int64  `json:"bytes"`
	Pairs   bool   `json:"pairs,omitempty"`   // its rows are preference pairs
	Expires int64  `json:"expires,omitempty"` // 0: never
}

type fileObject struct {
	ID      string `json:"id"`
	Object  string `json:"object"`
	Bytes   int64  `json:"bytes"`
	Created int64  `json:"created_at"`
	Expires *int64 `json:"expires_at"`
	Name    string `json:"filename"`
	Purpose string `json:"purpose"`
	Status  string `json:"status"`
}

func (o fileObject) id() string { return o.ID }

func (f *file) object() fileObject {
	return fileObject{f.ID, "file", f.Bytes, f.Created, orNull(f.Expires), f.Name, f.Purpose, "processed"}
}

func (s *Service) createFile(w http.ResponseWriter, r *http.Request, c Caller) (err error) {
	r.Body = http.MaxBytesReader(w, r.Body, fileBytesMax+formBytesMax)
	room := int64(fileBytesMax)
	if r.ContentLength >= 0 {
		room = min(room, r.ContentLength)
	}
	s.mu.Lock()
	f := &file{header: header{formatFile, formatVersion, s.newID("file-"), c.Key, time.Now().Unix()}}
	s.uploads[c.Key] += room
	err = s.checkQuota(c.Key)
	s.mu.Unlock()
	defer func() {
		if err != nil {
			_ = os.Remove(s.contentPath(f.ID)) // else the next start does
			_, _ = io.Copy(io.Discard, r.Body) // a client that is still sending would see a broken connection, and try again
		}
	}()
	if err == nil {
		err = s.receive(r, f)
	}
	if err == nil {
		err = s.checkFirstRow(r.Context(), f)
	}
	s.mu.Lock()
	if s.uploads[c.Key] -= room; err == nil {
		err = s.checkQuota(c.Key) // other uploads may have taken the last place
	}
	if err == nil {
		err = s.addFile(f)
	}
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return writeJSON(w, f.object())
}

// receive reads the parts of an upload, in any order.
func (s *Service) receive(r *http.Request, f *file) error {
	form, err := r.MultipartReader()
	if err != nil {
		return invalid("", "send multipart/form-data, with the parts purpose and file")
	}
	for {
		part, err := form.NextPart()
		if err == io.EOF { //nolint:errorlint // a wrapped one is a form that was cut
			break
		}
		if err == nil {
			err = s.receivePart(part, f)
		}
		if _, large := errors.AsType[*http.MaxBytesError](err); large || f.Bytes > fileBytesMax {
			return invalid("file", "the file is larger than %d MiB: train on a sample of it, or with `skein train`", fileBytesMax>>20).withCode(http.StatusRequestEntityTooLarge, "too_large")
		}
		if _, ours := errors.AsType[*Error](err); ours || vfs.IsError(err) && !isNetwork(err) {
			return vfs.AdviseOnSpace(err)
		} else if err != nil {
			return invalid("", "the upload can not be read: %.200v", err)
		}
	}
	switch {
	case f.Purpose == "":
		return invalid("purpose", "purpose is missing; give %s", purposeTraining)
	case f.Bytes == 0:
		return invalid("file", "the part file is missing or empty")
	}
	return nil
}

func isNetwork(err error) bool {
	_, ok := errors.AsType[*net.OpError](err)
	return ok
}

func (s *Service) receivePart(part *multipart.Part, f *file) error {
	if part.FormName() == "file" {
		if f.Name != "" {
			return invalid("file", "the upload has two files; send one at a time")
		}
		f.Name = strings.ToValidUTF8(fmt.Sprintf("%.*s", fieldBytesMax, cmp.Or(part.FileName(), "upload")), "\uFFFD")
		to, err := os.OpenFile(s.contentPath(f.ID), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o640)
		if err != nil {
			return err
		}
		if f.Bytes, err = io.Copy(to, part); err == nil {
			err = to.Sync()
		}
		return errors.Join(err, to.Close())
	}
	value, err := io.ReadAll(io.LimitReader(part, fieldBytesMax))
	if err != nil {
		return err
	}
	switch part.FormName() {
	case "purpose":
		if f.Purpose = string(value); f.Purpose != purposeTraining {
			return invalid("purpose", "purpose is %.40q; this server takes only files for %s", value, purposeTraining)
		}
	case "expires_after[seconds]":
		seconds, err := strconv.ParseInt(string(value), 10, 32)
		if err != nil || seconds < 1 {
			return invalid("expires_after", "expires_after[seconds] is %.20q; give a whole number above 0", value)
		}
		f.Expires = f.Created + seconds
	}
	return nil
}

// checkFirstRow refuses a file of another kind at once. A job reads the other rows.
func (s *Service) checkFirstRow(ctx context.Context, f *file) error {
	keys, text, err := firstKeys(s.contentPath(f.ID))
	if err != nil {
		return err
	}
	f.Pairs = keys["preferred_output"] != nil || keys["chosen"] != nil
	fault := "it has no rows"
	if !text {
		fault = "it is compressed, or a binary table, and must be JSONL"
	} else if _, batch := keys["custom_id"]; batch && keys["body"] != nil {
		fault = "its rows are requests for the Batch API"
	} else if err := data.Examples(ctx, vfs.OS, s.dataSpec(f.ID, f.Pairs), false, func(data.Example) bool {
		fault = ""
		return false
	}); err != nil {
		fault = forClients(strings.ReplaceAll(err.Error(), s.contentPath(f.ID), f.Name))
	}
	if fault == "" {
		return nil
	}
	row := `a chat, as {"messages": [{"role": "user", "content": …}, {"role": "assistant", "content": …}]}`
	if f.Pairs {
		row = `a pair, as {"input": {"messages": […]}, "preferred_output": […], "non_preferred_output": […]}`
	}
	return invalid("file", "%s is no training data: %s; each line is %s", f.Name, fault, row).withCode(http.StatusBadRequest, "invalid_file_format")
}

func (s *Service) dataSpec(id string, pairs bool) data.Spec {
	spec := data.Spec{Train: []string{s.contentPath(id)}}
	if pairs {
		spec.Purpose = data.Pairs
	}
	return spec
}

// binary matches the first bytes, in hexadecimal, of gzip, zstd, Parquet, xlsx and Arrow. Package data reads them, but a megabyte of
// them may take gigabytes of the server's memory.
var binary = regexp.MustCompile(`^(1f8b|28b52ffd|5.2a4d18|50415231|504b0304|4152524f5731|ffffffff)`)

// firstKeys are the keys of a file's first line, if that is a JSON object of an ordinary size.
func firstKeys(path string) (keys map[string]json.RawMessage, isText bool, err error) {
	const rowBytesMax = 8 << 20
	content, err := os.Open(path)
	if err != nil {
		return nil, false, err
	}
	defer content.Close()
	text := bufio.NewReader(io.LimitReader(content, rowBytesMax))
	if head, _ := text.Peek(8); binary.MatchString(hex.EncodeToString(head)) {
		return nil, false, nil
	} else if bytes.HasPrefix(head, []byte("\uFEFF")) {
		_, _ = text.Discard(3) // they are in its buffer
	}
	_ = json.NewDecoder(text).Decode(&keys) // the reader of data says what is wrong
	return keys, true, nil
}

// checkQuota refuses one more file if a key has no room for it, with its uploads under way. s.mu is held.
func (s *Service) checkQuota(key string) error {
	files, size := 1, s.uploads[key]
	for _, other := range s.files {
		if other.Owner == key {
			files, size = files+1, size+other.Bytes
		}
	}
	if files > ownerFilesMax || size > ownerBytesMax {
		return invalid("file", "a key may keep %d files of %d GiB in all, with those that it is uploading: delete some first", ownerFilesMax, ownerBytesMax>>30).withCode(http.StatusBadRequest, "quota_exceeded")
	}
	return nil
}

// addFile records a file whose content is written. s.mu is held.
func (s *Service) addFile(f *file) error {
	if err := writeRecord(s.fileRecordPath(f.ID), f); err != nil {
		return err
	}
	s.files[f.ID] = f
	return nil
}

// fileOf finds a file of the caller. s.mu is held.
func (s *Service) fileOf(c Caller, id string) (*file, error) {
	if f := s.files[id]; f != nil && f.Owner == c.Key {
		return f, nil
	}
	return nil, notFound("file", id)
}

func (s *Service) requestedFile(r *http.Request, c Caller) (*file, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fileOf(c, r.PathValue("id"))
}

func (s *Service) listFiles(w http.ResponseWriter, r *http.Request, c Caller) error {
	var list []fileObject
	purpose := r.URL.Query().Get("purpose")
	s.mu.Lock()
	for _, f := range s.files {
		if f.Owner == c.Key && (purpose == "" || f.Purpose == purpose) {
			list = append(list, f.object())
		}
	}
	s.mu.Unlock()
	return writePage(w, r, list, pageMax)
}

func (s *Service) retrieveFile(w http.ResponseWriter, r *http.Request, c Caller) error {
	f, err := s.requestedFile(r, c)
	if err != nil {
		return err
	}
	return writeJSON(w, f.object())
}

func (s *Service) fileContent(w http.ResponseWriter, r *http.Request, c Caller) error {
	f, err := s.requestedFile(r, c)
	if err != nil {
		return err
	}
	content, err := os.Open(s.contentPath(f.ID))
	if err != nil {
		return err
	}
	defer content.Close()
	w.Header().Set("Content-Type", "application/octet-stream") // never a page, whatever was uploaded
	w.Header().Set("X-Content-Type-Options", "nosniff")
	http.ServeContent(w, r, "", time.Time{}, content)
	return nil
}

func (s *Service) deleteFile(w http.ResponseWriter, r *http.Request, c Caller) error {
	s.mu.Lock()
	f, err := s.fileOf(c, r.PathValue("id"))
	if err == nil {
		err = s.removeFile(f)
	}
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return writeJSON(w, object{"id": f.ID, "object": "file", "deleted": true})
}

// removeFile removes a file that no unfinished job reads. s.mu is held.
func (s *Service) removeFile(f *file) error {
	for _, j := range s.jobs {
		if !j.Status.final() && (j.TrainingFile == f.ID || j.ValidationFile == f.ID) {
			return invalid("id", "the job %s reads %s: delete it when the job has ended, or cancel the job", j.ID, f.ID).withCode(http.StatusBadRequest, "file_in_use")
		}
	}
	if err := os.Remove(s.fileRecordPath(f.ID)); err != nil {
		return err
	}
	delete(s.files, f.ID)
	_ = os.Remove(s.contentPath(f.ID)) // else the next start does
	return nil
}

// expireFiles removes files after their expires_after, until ctx ends.
func (s *Service) expireFiles(ctx context.Context) {
	for ctx.Err() == nil {
		s.removeExpired(time.Now())
		select {
		case <-ctx.Done():
		case <-time.After(time.Minute):
		}
	}
}

func (s *Service) removeExpired(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		if f.Expires != 0 && f.Expires <= now.Unix() {
			_ = s.removeFile(f) // the next round tries again
		}
	}
}
