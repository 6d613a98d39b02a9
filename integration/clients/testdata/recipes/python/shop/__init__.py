"""The application around the recipes in clients/python/*.md. See ../../../../recipes_test.go."""
