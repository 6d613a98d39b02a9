import holdfast

locks = holdfast.Client()
