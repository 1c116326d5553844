"""The built-in functions behind the dashboard: `funker.page` and `funker.sign-in`."""
