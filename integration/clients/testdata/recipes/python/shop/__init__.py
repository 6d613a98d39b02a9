"""The application around the recipes in clients/python/README.md. See ../../../../recipes_test.go."""
