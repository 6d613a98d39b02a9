package once

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"maps"
	"mime"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
)

var errBodyConsumed = errors.New("earlier middleware consumed the request body; " +
	"install once.Handler before it, or have it restore Request.Body")

// fingerprint returns a digest that is the same for retries of a request. body is whatever earlier middleware left
// unread; if that middleware parsed a form, the form stands in for the rest.
func fingerprint(r *http.Request, body []byte) ([]byte, error) {
	digest := sha256.New()
	digest.Write(fmt.Appendf(nil, "%q %q\n", r.Method, r.URL.RequestURI()))
	if form := multipartForm(r, body); form != nil {
		err := hashForm(digest, form)
		return digest.Sum(nil), err
	}
	if len(r.PostForm) == 0 && bodyConsumed(r, body) {
		return nil, errBodyConsumed
	}
	digest.Write([]byte(r.PostForm.Encode() + "\n"))
	digest.Write(body)
	return digest.Sum(nil), nil
}

// bodyConsumed reports whether body is less than the client sent.
func bodyConsumed(r *http.Request, body []byte) bool {
	if len(body) == 0 {
		return r.ContentLength > 0 || r.ContentLength < 0 && r.Header.Get("Content-Type") != ""
	}
	return int64(len(body)) < r.ContentLength && r.Header.Get("Content-Encoding") == ""
}

// multipartForm returns the request's multipart form, or nil if it has none or the form is malformed.
func multipartForm(r *http.Request, body []byte) *multipart.Form {
	form := r.MultipartForm
	mediaType, params, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if form == nil && mediaType == "multipart/form-data" {
		// The body is at most MaxSize bytes long, so no temporary files are created.
		form, _ = multipart.NewReader(bytes.NewReader(body), params["boundary"]).ReadForm(MaxSize)
	}
	if form == nil || len(form.Value)+len(form.File) == 0 {
		return nil
	}
	return form
}

// hashForm hashes a form's fields and files. The raw bytes are unsuitable, because clients choose a random boundary
// for every request.
func hashForm(digest hash.Hash, form *multipart.Form) error {
	digest.Write([]byte("multipart " + url.Values(form.Value).Encode() + "\n"))
	for _, field := range slices.Sorted(maps.Keys(form.File)) {
		for _, file := range form.File[field] {
			digest.Write(fmt.Appendf(nil, "%q %d\n", file.Header, file.Size)) // includes the field and file names
			content, err := file.Open()
			if err != nil {
				return err
			}
			_, err = io.Copy(digest, content)
			if err := errors.Join(err, content.Close()); err != nil {
				return err
			}
		}
	}
	return nil
}
