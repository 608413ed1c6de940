package client

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/skein-ml/skein/checkpoint/depot"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/hub"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// Submission is one job on its way in. Its request id is drawn once, so that however
// often it is sent, it is one job.
type Submission struct {
	Job     *jobspec.Job // paths absolute
	Request string
	Again   bool // it may have been sent before
}

// NewSubmission makes the paths of a valid job absolute, which relative ones are not
// for a worker, and draws the request id.
func NewSubmission(job *jobspec.Job) (*Submission, error) {
	j := *job
	j.Data.Train = slices.Clone(j.Data.Train)
	j.Data.Validation.Paths = slices.Clone(j.Data.Validation.Paths)
	j.Data.Replay.From = slices.Clone(j.Data.Replay.From)
	var errs []error
	models := []*string{&j.Model.Base, &j.Train.Loss.Reference}
	for _, p := range models {
		if name := *p; name != "" && hub.Model(name, j.Path) != "" && !hub.Named(name) && !filepath.IsAbs(name) {
			folder, err := filepath.Abs(j.Path("."))
			*p, errs = hub.Sent(folder, name), append(errs, err)
		}
	}
	for _, p := range paths(&j) {
		*p = j.Path(*p)
		if *p == "" || elsewhere(*p) || slices.Contains(models, p) && ofHub(*p) {
			continue
		}
		absolute, err := filepath.Abs(*p)
		*p, errs = absolute, append(errs, err)
	}
	var id [16]byte
	rand.Read(id[:]) // documented never to fail
	return &Submission{Job: &j, Request: hex.EncodeToString(id[:])}, errors.Join(errs...)
}

// ofHub tells whether a model is one of a hub. The worker that prepares the job fetches it.
func ofHub(model string) bool {
	return hub.Model(model, func(path string) string { return path }) != ""
}

// elsewhere tells whether a name leads to no file of this machine.
func elsewhere(name string) bool { return hub.Named(name) || strings.Contains(name, "://") }

// paths are the places of a job that name files.
func paths(j *jobspec.Job) []*string {
	list := []*string{&j.Model.Base, &j.Checkpoint.Store, &j.Output.Export, &j.Output.TensorBoard, &j.Train.Loss.Reference}
	if j.Data.TemplateIsFile() {
		list = append(list, &j.Data.ChatTemplate)
	}
	for i := range j.Data.Train {
		list = append(list, &j.Data.Train[i])
	}
	for i := range j.Data.Validation.Paths {
		list = append(list, &j.Data.Validation.Paths[i])
	}
	for i := range j.Data.Replay.From {
		list = append(list, &j.Data.Replay.From[i])
	}
	return list
}

// Upload copies the model and data files that the job reads from this machine into its store, by content,
// so that workers on other machines find them there. Files that lie in the store already stay where they are.
// Say is called with a line for each copy.
func (s *Submission) Upload(ctx context.Context, fsys vfs.FS, say func(text string)) error {
	j := s.Job
	up := upload{ctx: ctx, fsys: fsys, store: j.Checkpoint.Store, say: say}
	var err error
	if j.Model.Base, err = up.model(j.Model.Base); err != nil {
		return fmt.Errorf("model.base: %w", err)
	}
	if reference := &j.Train.Loss.Reference; *reference != "" {
		if *reference, err = up.model(*reference); err != nil {
			return fmt.Errorf("train.loss.reference: %w", err)
		}
	}
	if j.Data.TemplateIsFile() && !up.stays(j.Data.ChatTemplate) {
		if j.Data.ChatTemplate, err = up.file(j.Data.ChatTemplate); err != nil {
			return fmt.Errorf("data.chatTemplate: %w", err)
		}
	}
	if j.Data.Train, err = up.files(j.Data.Train); err != nil {
		return fmt.Errorf("data.train: %w", err)
	}
	if j.Data.Validation.Paths, err = up.files(j.Data.Validation.Paths); err != nil {
		return fmt.Errorf("data.validation: %w", err)
	}
	if j.Data.Replay.From, err = up.files(j.Data.Replay.From); err != nil {
		return fmt.Errorf("data.replay.from: %w", err)
	}
	return nil
}

type upload struct {
	ctx   context.Context
	fsys  vfs.FS
	store string
	say   func(string)
}

// stays tells whether a path needs no copy.
func (u upload) stays(path string) bool {
	inside, err := filepath.Rel(u.store, path)
	return path == "" || elsewhere(path) || err == nil && filepath.IsLocal(inside)
}

// modelFile tells whether a file of a Hugging Face folder belongs to the model. Files that tools have left
// there do not, nor do the same weights for other programs.
func modelFile(name string) bool {
	switch filepath.Ext(name) {
	case ".json", ".safetensors", ".jinja", ".txt", ".model":
		return !strings.Contains(name, "/") && !strings.HasPrefix(name, ".")
	}
	return false
}

// model copies the model. What is trained of it, such as an adapter, names the original.
func (u upload) model(path string) (string, error) {
	if u.stays(path) || ofHub(path) {
		return path, nil
	}
	copied, err := u.copyModel(path)
	if err == nil {
		err = depot.Remember(u.fsys, copied, path)
	}
	return copied, err
}

func (u upload) copyModel(path string) (string, error) {
	info, err := u.fsys.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("%s: no such folder or file; check the path", path)
	}
	if err != nil {
		return "", err
	}
	if !info.IsDir() {
		return u.file(path)
	}
	names, err := u.fsys.ReadDir(path)
	if err != nil {
		return "", err
	}
	var size int64
	count := 0
	for _, name := range names {
		if info, err := u.fsys.Stat(filepath.Join(path, name)); err == nil && modelFile(name) && !info.IsDir() {
			size, count = size+info.Size(), count+1
		}
	}
	u.say(fmt.Sprintf("%s: %d files, %s", path, count, console.Bytes(size)))
	return depot.PutFolder(u.ctx, u.fsys, u.store, path, modelFile)
}

func (u upload) files(patterns []string) ([]string, error) {
	var found []string
	for _, p := range patterns {
		names, err := u.expand(p)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if !u.stays(name) {
				if name, err = u.file(name); err != nil {
					return nil, err
				}
			}
			found = append(found, name)
		}
	}
	return found, nil
}

// expand finds the files of a path or glob as a worker would: by name.
func (u upload) expand(pattern string) ([]string, error) {
	if elsewhere(pattern) || !strings.ContainsAny(pattern, "*?[") {
		return []string{pattern}, nil
	}
	if there, _ := vfs.Exists(u.fsys, pattern); there { // a file may have such a name
		return []string{pattern}, nil
	}
	names, err := filepath.Glob(pattern)
	if err != nil {
		return nil, fmt.Errorf("%q: %w", pattern, err)
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		info, err := os.Stat(name)
		return err != nil || info.IsDir()
	})
	if len(names) == 0 {
		return nil, fmt.Errorf("no file matches %s", pattern)
	}
	return names, nil
}

func (u upload) file(path string) (string, error) {
	info, err := u.fsys.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("%s: no such file; check the path", path)
	}
	if err != nil {
		return "", err
	}
	if info.IsDir() { // a data set of datasets, or of a hub
		u.say(path)
		return depot.PutFolder(u.ctx, u.fsys, u.store, path, func(name string) bool {
			return !strings.HasPrefix(name, ".") && !strings.Contains(name, "/.") // repositories keep much more there
		})
	}
	u.say(fmt.Sprintf("%s: %s", path, console.Bytes(info.Size())))
	return depot.PutFile(u.ctx, u.fsys, u.store, path)
}

// Submit sends a job until a majority of coordinators has it, and returns its id and
// the coordinator that took it. The error is a [RejectedError] for a job that would write into the folders of
// an active one, and an [UncertainError] where the job may or may not have been taken. If no coordinator was reached, it
// was not.
func (c *Client) Submit(ctx context.Context, s *Submission) (id, leader string, err error) {
	if s.Job.Sweep != nil {
		return "", "", &RejectedError{"the job has a sweep, which SubmitSweep takes"}
	}
	spec, err := json.Marshal(s.Job)
	if err != nil {
		return "", "", fmt.Errorf("job %s: %w", s.Job.Name, err)
	}
	if err := ctx.Err(); err != nil {
		return "", "", err // nothing was sent
	}
	var got *skeinv1.SubmitResponse
	var reached peer.Peer // set by the first try that has a connection
	err = c.call(ctx, func(ctx context.Context) error {
		got, err = c.jobs.Submit(ctx, &skeinv1.SubmitRequest{RequestId: s.Request, Spec: spec}, grpc.Peer(&reached))
		return err
	})
	return got.GetJob(), got.GetLeader(), s.uncertain(err, reached)
}

// uncertain marks the error of a submission that may have been taken.
func (s *Submission) uncertain(err error, reached peer.Peer) error {
	_, answered := errors.AsType[*AnsweredError](err)
	_, rejected := errors.AsType[*RejectedError](err)
	if err != nil && !answered && !rejected && (s.Again || reached.Addr != nil) {
		return &UncertainError{s.Request, err}
	}
	return err
}

// Repeat makes it the submission of an earlier one's request id, which 16 to 64 of
// a-z, 0-9 and - are: if that was taken, no second job comes of it.
func (s *Submission) Repeat(request string) error {
	if len(request) < 16 || len(request) > 64 || strings.Trim(request, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" {
		return fmt.Errorf("%q is no request id, which 16 to 64 of a-z, 0-9 and - are; copy the one that was printed", request)
	}
	s.Request, s.Again = request, true
	return nil
}
