package mlflow

import (
	"context"
	"errors"
	"net/url"
	"slices"
)

// Alias is MLflow's usual name for the version in use.
const Alias = "champion"

// keyTag is the tag by which a version is found again. MLflow numbers versions by itself.
const keyTag = "skein.key"

// Version is a version of a registered model.
type Version struct {
	Key         string // unique within the model
	Source      string // a URI
	Description string
	Tags        []Param
	InUse       bool
}

// Register makes the model and those of its versions that the server lacks, and gives the one in use the alias. It may be repeated.
// The name has no quotes.
func (s Server) Register(ctx context.Context, name string, versions []Version) error {
	err := s.call(ctx, "registered-models/create", map[string]any{"name": name}, nil)
	if e, ok := errors.AsType[*Error](err); err != nil && (!ok || e.Code != "RESOURCE_ALREADY_EXISTS") {
		return err
	}
	numbers, err := s.versions(ctx, name)
	if err != nil {
		return err
	}
	for _, v := range versions {
		var made struct {
			Version struct{ Version string } `json:"model_version"`
		}
		if made.Version.Version = numbers[v.Key]; made.Version.Version == "" {
			err = s.call(ctx, "model-versions/create", map[string]any{
				"name": name, "source": v.Source, "description": v.Description, "tags": append(slices.Clip(v.Tags), Param{keyTag, v.Key}),
			}, &made)
		}
		if err == nil && v.InUse {
			err = s.call(ctx, "registered-models/alias", map[string]any{"name": name, "alias": Alias, "version": made.Version.Version}, nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// versions are MLflow's numbers of a model's versions, by their keys.
func (s Server) versions(ctx context.Context, name string) (map[string]string, error) {
	const pagesMost = 100
	numbers, query := map[string]string{}, url.Values{"filter": {"name='" + name + "'"}, "max_results": {"200"}}
	for range pagesMost {
		var page struct {
			Versions []struct {
				Version string
				Tags    []Param
			} `json:"model_versions"`
			Next string `json:"next_page_token"`
		}
		if err := s.call(ctx, "model-versions/search?"+query.Encode(), nil, &page); err != nil {
			return nil, err
		}
		for _, v := range page.Versions {
			if i := slices.IndexFunc(v.Tags, func(p Param) bool { return p.Key == keyTag }); i >= 0 {
				numbers[v.Tags[i].Value] = v.Version
			}
		}
		if page.Next == "" {
			return numbers, nil
		}
		query.Set("page_token", page.Next)
	}
	return nil, errors.New("its list of versions does not end")
}
