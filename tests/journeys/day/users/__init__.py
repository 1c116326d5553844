"""The simulated users. Every `User` subclass in every module here takes part in the soak test."""
