"""Builds the response that the client receives.

from_outcome    turns a call's result or error into a response (pure)
error_filter    hides the text of errors from anonymous clients
streaming       streamed results: raw bytes, JSON arrays and server-sent events
files           the files in a result: downloads and expiring URLs
intercepts      responses that don't reach the function: preflights and redirects (pure)
cors            CORS headers (pure)
prefix_rewrite  rewrites cookies and redirects for functions under a path prefix (pure)
service_worker  keeps an app's service worker from hiding the sign-in page (pure)
html_pages      the sign-in, cold start and error pages of web apps (pure)
"""
