package client

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"

	"google.golang.org/grpc/codes"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/registry"
)

// callModels makes a call of the API of the registry.
func (c *Client) callModels(ctx context.Context, do func(context.Context, skeinv1.ModelsClient) error) error {
	err := c.call(ctx, func(ctx context.Context) error { return do(ctx, skeinv1.NewModelsClient(c.conn)) })
	if unimplemented(err) {
		return &AnsweredError{codes.Unimplemented, fmt.Sprintf("this cluster has no registry: coordinator %s is of a release without one; upgrade the coordinators (docs/UPGRADING.md)", c.Leader())}
	}
	return err
}

// ModelOutline is a model as lists show it.
type ModelOutline struct {
	Name     string `json:"name"`
	InUse    int    `json:"inUse"` // 0: none
	Newest   int    `json:"newest"`
	Versions int    `json:"versions"`
}

// Models lists the models of the registry by name.
func (c *Client) Models(ctx context.Context) (list []ModelOutline, err error) {
	err = c.callModels(ctx, func(ctx context.Context, api skeinv1.ModelsClient) error {
		got, err := api.ListModels(ctx, &skeinv1.ListModelsRequest{})
		for _, m := range got.GetModels() {
			list = append(list, ModelOutline{m.GetName(), int(m.GetInUse()), int(m.GetNewest()), int(m.GetVersions())})
		}
		return err
	})
	return list, err
}

// Model returns a model. Only the given version has its files, its job and the scores of its questions; with 0 none has.
func (c *Client) Model(ctx context.Context, name string, version int) (*registry.Model, error) {
	var got *skeinv1.GetModelResponse
	err := c.callModels(ctx, func(ctx context.Context, api skeinv1.ModelsClient) (err error) {
		got, err = api.GetModel(ctx, &skeinv1.GetModelRequest{Model: name, Version: int32(version)})
		return err
	})
	if err != nil {
		return nil, err
	}
	m := &registry.Model{}
	return m, json.Unmarshal(got.GetModel(), m)
}

// AddVersion gives a model its next version, and returns the number. It draws the id of the request if v has none.
func (c *Client) AddVersion(ctx context.Context, model string, v registry.Version) (number int, err error) {
	if v.Request == "" {
		v.Request = rand.Text()
	}
	body, err := json.Marshal(v)
	if err != nil {
		return 0, err
	}
	err = c.callModels(ctx, func(ctx context.Context, api skeinv1.ModelsClient) error {
		got, err := api.AddVersion(ctx, &skeinv1.AddVersionRequest{Model: model, Version: body})
		number = int(got.GetNumber())
		return err
	})
	return number, err
}

// Evaluate gives a version an evaluation.
func (c *Client) Evaluate(ctx context.Context, model string, version int, e registry.Evaluation) error {
	body, err := json.Marshal(e)
	if err != nil {
		return err
	}
	return c.callModels(ctx, func(ctx context.Context, api skeinv1.ModelsClient) error {
		_, err := api.Evaluate(ctx, &skeinv1.EvaluateRequest{Model: model, Version: int32(version), Evaluation: body})
		return err
	})
}

// Promote changes the version in use, unless the model has another revision than the request names. It returns the change and
// the new revision, and draws the id of the request if r has none.
func (c *Client) Promote(ctx context.Context, r *skeinv1.PromoteRequest) (change registry.Change, revision uint64, err error) {
	if r.GetRequest() == "" {
		r.Request = rand.Text()
	}
	var got *skeinv1.PromoteResponse
	err = c.callModels(ctx, func(ctx context.Context, api skeinv1.ModelsClient) (err error) {
		got, err = api.Promote(ctx, r)
		return err
	})
	if err == nil {
		err = json.Unmarshal(got.GetChange(), &change)
	}
	return change, got.GetRevision(), err
}

// RemoveVersion has the registry forget a version. Its files stay.
func (c *Client) RemoveVersion(ctx context.Context, model string, version int) error {
	return c.callModels(ctx, func(ctx context.Context, api skeinv1.ModelsClient) error {
		_, err := api.RemoveVersion(ctx, &skeinv1.RemoveVersionRequest{Model: model, Version: int32(version)})
		return err
	})
}

// ServicesOf returns the services whose replicas hold the versions of a model.
func (c *Client) ServicesOf(ctx context.Context, model string) ([]Service, error) {
	all, err := c.Services(ctx)
	list := []Service{}
	for _, s := range all {
		if s.GetSpec().GetModel() == model && !s.GetRemoved() {
			list = append(list, ViewService(s))
		}
	}
	return list, err
}
