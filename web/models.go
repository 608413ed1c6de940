package web

import (
	"cmp"
	"context"
	"net/http"
	"strconv"

	"google.golang.org/grpc/codes"

	"github.com/skein-ml/skein/client"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/registry"
)

// withRegistry answers with what get finds in the cluster. One process has no registry.
func (a api) withRegistry(w http.ResponseWriter, r *http.Request, get func(context.Context, *client.Client) (any, error)) {
	a.answer(w, r, func(ctx context.Context) (any, error) {
		c, ok := a.Source.(Cluster)
		if !ok {
			return nil, &client.AnsweredError{Code: codes.NotFound, Reason: "models are in the registry of a cluster, and this page is of one run"}
		}
		return get(ctx, c.Client)
	})
}

func (a api) models(w http.ResponseWriter, r *http.Request) {
	a.withRegistry(w, r, func(ctx context.Context, c *client.Client) (any, error) {
		list, err := c.Models(ctx)
		return append([]client.ModelOutline{}, list...), err
	})
}

func (a api) model(w http.ResponseWriter, r *http.Request) {
	a.withRegistry(w, r, func(ctx context.Context, c *client.Client) (any, error) {
		m, err := c.Model(ctx, r.PathValue("name"), 0)
		if err != nil {
			return nil, err
		}
		services, err := c.ServicesOf(ctx, m.Name)
		return struct {
			Model    *registry.Model  `json:"model"`
			Services []client.Service `json:"services"`
		}{m, services}, err
	})
}

// actOnModel promotes, rolls back, deploys or scales. The revision is the one that the user has looked at.
func (a api) actOnModel(w http.ResponseWriter, r *http.Request) {
	var asked struct {
		Version  int32  `json:"version"`
		Revision uint64 `json:"revision"`
		Why      string `json:"why"`
		Anyway   bool   `json:"anyway"`
		Service  string `json:"service"`
		Replicas int32  `json:"replicas"`
	}
	if !readRequest(w, r, &asked) {
		return
	}
	a.withRegistry(w, r, func(ctx context.Context, c *client.Client) (any, error) {
		name := r.PathValue("name")
		switch action := r.PathValue("action"); action {
		case "promote", "rollback":
			change, _, err := c.Promote(ctx, &skeinv1.PromoteRequest{Model: name, Version: asked.Version, Revision: asked.Revision, Why: asked.Why, Anyway: asked.Anyway,
				By: cmp.Or(a.Who(r), "the page"), Rollback: action == "rollback"})
			return change, err
		case "scale":
			return struct{}{}, c.ScaleService(ctx, asked.Service, asked.Replicas)
		case "deploy":
			if _, err := c.Service(ctx, name); !client.NotFound(err) { // its settings would be lost
				return nil, cmp.Or(err, error(&client.AnsweredError{Code: codes.AlreadyExists, Reason: "there is a service " + strconv.Quote(name) + " already"}))
			}
			return struct{}{}, c.Deploy(ctx, &skeinv1.ServiceSpec{Name: name, Kind: skeinv1.KindModel, Model: name, Replicas: asked.Replicas, Priority: skeinv1.ServicePriority})
		}
		return nil, errNoAction
	})
}
